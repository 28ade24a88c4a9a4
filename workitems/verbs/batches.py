"""The actions that control a batch: start, approve, pause, resume and cancel."""

from fencewatch.workitems.verbs.row import Process, Verb

ON_BATCHES = (
    Verb(
        code="start_batch",
        button="Start",
        does="begins with a few items, then does the others",
        done="Started",
        effect="Uses one verb for many items: a few first, then the others.",
        condition="The items are those that the person saw. The person made the batch. If one of the items takes a"
        " second person, the whole batch does.",
        command="start a batch that you made",
        wakes=Process.KEEPERS,
        refusals={
            "no_such_batch": "There is no such batch, or you may not see it.",
            "nothing_to_do": "This cannot be done for any of these items. The reasons are below.",
            "not_examined": "The preview is not complete yet. Wait a moment, then start.",
        },
    ),
    Verb(
        code="agree_to_batch",
        button="Agree",
        does="lets the batch start",
        done="Agreed",
        effect="Agrees to a batch that another person started.",
        condition="The person may use the batch's verb for all its items, and did not start it.",
        command="agree to another person's batch, which starts it",
        reasons=("Checked it, and it is right",),
        wakes=Process.KEEPERS,
    ),
    Verb(
        code="pause_batch",
        button="Pause",
        does="stops before the next item",
        done="Paused",
        effect="Pauses a batch.",
        condition="The batch runs. The person started it, or may use its verb for all its items.",
        takes_reason=False,
        command="pause a batch",
    ),
    Verb(
        code="resume_batch",
        button="Resume",
        does="goes on, with a few items first",
        done="Resumed",
        effect="Goes on with a batch that a person paused, or that stopped by itself.",
        condition="The person may use the batch's verb for all its items.",
        takes_reason=False,
        command="go on with a batch that was paused, or that stopped by itself",
        wakes=Process.KEEPERS,
    ),
    Verb(
        code="cancel_batch",
        button="Cancel",
        does="ends it; what is done stays done",
        done="Cancelled",
        effect="Ends a batch before its last item. What is done stays done.",
        condition="The person started it, or may use its verb for all its items.",
        takes_reason=False,
        is_destructive=True,
        command="end a batch; what is done stays done",
    ),
)
