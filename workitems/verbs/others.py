"""The operator actions on job types, approval requests, rejected messages, duplicate effects, alarms and causes."""

from fencewatch.workitems.verbs.row import Choice, Hours, Option, SeenCount, Text, Verb

ON_JOB_TYPES = (
    Verb(
        code="hold",
        button="Pause",
        does="stops new claims for some hours",
        done="Paused",
        effect="Stops workers from claiming items of a job type, for one tenant or for all, for 1 to 720 hours."
        " Claimed items go on.",
        condition="The user has the role for that tenant, or for all tenants.",
        inputs=(
            Hours(
                name="hours",
                label="For",
                required=True,
                offered=(1, 4, 12, 24, 72, 168),
                usual=4,
                refusals={"no_such_time": "A pause lasts 1 to 720 hours."},
            ),
        ),
        consequences=("Queued items wait, and expired claims are not taken over. Claimed items go on.",),
        reasons=("The other system is down", "A wrong version was deployed"),
        roles=("operator",),
        refusals={"no_such_tenant": "This tenant does not exist."},
    ),
    Verb(
        code="release_hold",
        button="Resume",
        does="lets workers claim it again",
        done="Resumed",
        effect="Ends a pause.",
        condition="The user has the role for the paused tenant, or for all tenants if the whole job type is paused.",
        consequences=("Its items run again within a minute, unless another pause is in force.",),
        reasons=("The other system works again", "The cause is fixed"),
        roles=("operator",),
    ),
    Verb(
        code="confirm",
        button="Confirm",
        does="attests who is responsible for a job type, for some months",
        done="Confirmed",
        effect="Attests the owner, runbook, alert recipient and data reviewer of job types, for 1 to 12 months.",
        condition="The user has the role for all tenants. Only auditors attest who has reviewed the data.",
        roles=("operator", "auditor"),
        takes_reason=False,
        refusals={
            "no_such_term": "An attestation is valid for 1 to 12 months.",
            "nothing_stated": "Enter at least one name or address.",
            "statement_too_long": "A name or an address has at most 500 characters.",
            "statement_names_an_item": "An answer contains an item's real id, which users of every tenant would read.",
            "not_your_review": "Only auditors attest who has reviewed the data. Leave that field empty.",
        },
    ),
    Verb(
        code="cut_over",
        button="Cut over",
        does="lets the new job run instead of the Celery task",
        done="Cut over",
        effect="Lets a job run its own code from now on, and no longer the Celery task that it replaces.",
        condition="The user has the role for all tenants. The shadow has been clean for 7 days, and the drill has"
        " passed, or the user overrides this.",
        inputs=(
            Choice(
                name="anyway",
                label="Not everything is ready",
                required=True,
                options=(
                    Option(value="yes", text="Cut over anyway.", consequence="The audit log says what is missing."),
                ),
            ),
        ),
        consequences=("Operations that were already handed to Celery stay there.",),
        reasons=("The shadow is clean, and the drill has passed",),
        roles=("operator",),
        refusals={
            "shadow_not_clean": "The shadow has not been clean for 7 days. Wait, or cut over anyway.",
            "not_drilled": "The drill has not passed. Run `fencewatch drill`, or cut over anyway.",
            "replaces_no_task": "This job type replaces no Celery task.",
        },
    ),
    Verb(
        code="switch_back",
        button="Switch back",
        does="lets the Celery task run again",
        done="Switched back",
        effect="Switches a job back to the Celery task that it replaces.",
        condition="The user has the role for all tenants.",
        consequences=("Operations that the new job has begun stay there.",),
        reasons=("The new job fails", "The other system is not ready"),
        roles=("operator",),
    ),
)

PROVE = Verb(
    code="prove",
    button="Check now",
    does="lets workers check a job type at once",
    done="Workers check now. The results appear here within seconds",
    effect="Lets workers repeat the checks of a job type, or of all, within seconds.",
    condition="The user has the role for all tenants.",
    roles=("operator", "auditor"),
    takes_reason=False,
)

ON_REQUESTS = (
    Verb(
        code="agree",
        button="Agree",
        does="does what was requested",
        done="Agreed",
        effect="Does what another user requested.",
        condition="The user may perform that action, and did not send the request.",
        reasons=("Checked it, and it is right",),
        command="agree to another user's request, which carries it out",
    ),
    Verb(
        code="decline",
        button="Decline",
        does="ends the request without any change",
        done="Declined",
        effect="Ends another user's request without any change.",
        condition="The user may perform that action, and did not send the request.",
        reasons=("Not enough evidence", "Ask the system's owner first"),
        command="end another user's request",
    ),
    Verb(
        code="withdraw",
        button="Withdraw",
        does="takes your request back",
        done="Withdrawn",
        effect="Takes one's own request back.",
        condition="The user sent the request.",
        reasons=("No longer needed", "Sent by mistake"),
        command="take your own request back",
    ),
)

REQUEST = Verb(
    code="request",
    button="Request a second approver",
    does="sends a request to a second approver",
    done="Request sent",
    effect="Requests a second user's approval for an action.",
    condition="The action needs two-person approval, and the user may perform it.",
)
SEE_TO = Verb(
    code="see_to",
    button="Mark as seen",
    does="removes it from the list",
    done="Marked as seen",
    effect="Removes refused messages and conflicts from the inbox.",
    condition="The user belongs to the producer team.",
    roles=("approver",),
    by_team=True,
    takes_reason=False,
)
CLOSE_DOUBLE = Verb(
    code="close_double",
    button="Close",
    does="records that the double effect is dealt with",
    done="Double effect closed",
    next="It has left the overview.",
    effect="Records that somebody has dealt with an item that happened twice. It undoes nothing.",
    condition="The item has as many effects as the user saw.",
    inputs=(SeenCount(name="effects", label="The item's `effects` as the caller saw them"),),
    reasons=("The second effect is undone", "The customer is told", "The other system shows only one effect"),
    roles=("operator",),
    refusals={
        "no_open_double": "It has no open double effect. Another person may have closed it.",
        "more_effects": "Another effect became known after you opened the page. Check it again, then close it.",
    },
)
ACKNOWLEDGE = Verb(
    code="acknowledge",
    button="Acknowledge",
    does="records that somebody has looked into the alarms",
    done="Acknowledged",
    next="An alarm that was raised after you opened the page stays.",
    effect="Ends alarms about rows of an attached table, such as those that vanished.",
    condition="Each alarm is the one that the user saw.",
    reasons=("Checked in the other system", "The rows were deleted on purpose", "The work is enqueued again"),
    roles=("operator",),
    refusals={"no_open_alarm": "These alarms have ended, or were raised again, since you opened the page."},
)
ON_OLD_ROWS = (
    Verb(
        code="bring_in",
        button="Bring in",
        does="lists them, so that you can decide about each",
        done="Brought in",
        next="The next scans list them.",
        effect="Lists a job type's dead rows from long before an attached table's first scan.",
        condition="There are no more such rows than the user saw.",
        reasons=("They may still need to run", "Their effects must be checked"),
        roles=("operator",),
    ),
    Verb(
        code="write_off",
        button="Write off",
        does="leaves them unlisted, and stops warning of them",
        done="Written off",
        next="You can still bring them in.",
        effect="Records that those rows need no decision, so that they no longer withhold “All clear”.",
        condition="There are no more such rows than the user saw.",
        reasons=("They were dealt with at the time", "They are too old to matter"),
        roles=("operator",),
        refusals={
            "old_rows_changed": "Somebody has decided about these rows, or more were found, since you opened the page."
        },
    ),
)

ON_CAUSES = (
    Verb(
        code="take",
        button="Take it",
        does="shows colleagues that you are handling it",
        done="Taken",
        effect="Assigns a cause on the overview to the user, with a note. It can move the cause to the end for up to"
        " 72 hours.",
        condition="None. Another user can take it over.",
        inputs=(
            Text(
                name="note",
                label="Note for colleagues",
                hint="optional",
                placeholder="What you found out. No ids",
                max_length=500,
                refusals={
                    "note_too_long": "A note has at most 500 characters.",
                    "note_names_an_item": "The note contains an item's real id. Use its digest instead.",
                },
            ),
            Hours(
                name="later",
                label="Move it to “Later”",
                offered=(0, 1, 4, 8, 24, 72),
                usual=0,
                refusals={"no_such_pause": "Choose 1 to 72 hours, or none."},
            ),
        ),
        roles=("operator", "approver"),
        takes_reason=False,
        refusals={"no_such_cause": "This cause cannot be taken. Reload the overview."},
    ),
    Verb(
        code="assign",
        button="Assign",
        does="hands it over to a colleague",
        done="Assigned",
        effect="Assigns a cause on the overview to a colleague, with a note. The keeper notifies the colleague.",
        condition="The colleague may perform the cause's action in each of its tenants.",
        roles=("operator", "approver"),
        takes_reason=False,
        refusals={
            "nothing_to_assign": "No item that you may assign has this cause any more.",
            "no_such_colleague": "Choose a colleague from the list. Only those who may act on these items are in it.",
        },
    ),
    Verb(
        code="leave",
        button="Give it back",
        does="shows colleagues that you are no longer handling it",
        done="Given back",
        effect="Removes the user's assignment to a cause.",
        condition="The user took the cause, assigned it, or was assigned to it.",
        roles=("operator", "approver"),
        takes_reason=False,
    ),
)
