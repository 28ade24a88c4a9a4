"""The actions that control a batch: start, approve, pause, resume and cancel."""

from fencewatch.workitems.verbs.row import Process, Verb

ON_BATCHES = (
    Verb(
        code="start_batch",
        button="Start",
        does="processes a few items first, then the rest",
        done="Started",
        effect="Applies one action to many items: a few first, then the rest.",
        condition="The items are those that the user saw. The user created the batch. If one item needs a second"
        " approver, the whole batch does.",
        command="start a batch that you created",
        wakes=Process.KEEPERS,
        refusals={
            "no_such_batch": "There is no such batch, or you may not see it.",
            "nothing_to_do": "This cannot be done for any of these items. The reasons are below.",
            "no_such_follow_up": "This second action cannot follow the batch's own.",
            "not_examined": "The preview is not complete yet. Wait a moment, then start.",
        },
    ),
    Verb(
        code="agree_to_batch",
        button="Agree",
        does="lets the batch start",
        done="Agreed",
        effect="Agrees to a batch that another user started.",
        condition="The user may perform the batch's action on all its items, and did not start it.",
        command="agree to another user's batch, which starts it",
        reasons=("Checked it, and it is right",),
        wakes=Process.KEEPERS,
    ),
    Verb(
        code="pause_batch",
        button="Pause",
        does="stops before the next item",
        done="Paused",
        effect="Pauses a batch.",
        condition="The batch runs. The user started it, or may perform its action on all its items.",
        takes_reason=False,
        command="pause a batch",
    ),
    Verb(
        code="resume_batch",
        button="Resume",
        does="continues, with a few items first",
        done="Resumed",
        effect="Resumes a batch that was paused or stopped automatically.",
        condition="The user may perform the batch's action on all its items.",
        takes_reason=False,
        command="resume a batch that was paused or stopped automatically",
        wakes=Process.KEEPERS,
    ),
    Verb(
        code="cancel_batch",
        button="Cancel batch",
        does="ends it; what is done stays done",
        done="Batch cancelled",
        effect="Ends a batch before its last item. What is done stays done.",
        condition="The user started it, or may perform its action on all its items.",
        takes_reason=False,
        is_destructive=True,
        command="end a batch; what is done stays done",
    ),
)
