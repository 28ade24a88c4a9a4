"""The names that job, outbox and webhook tables usually give to their columns and states."""

import re

_AT = "(at|on|time|date|ts|timestamp|datetime)?(utc|ms|millis|unix|unixms|epoch|epochms)?"
_HOLD = "(processing|worker|delivery|dispatch|relay)?(lease|leased|lock|locked|claim|claimed|reserved|reservation|held)"
_DONE = "(processed|published|sent|delivered|done|handled|relayed|acked)"
_HANDED = "(dispatched|consumed|executed)"  # if another column marks the end, these words mark only the start
_DEAD = "(dead|deadletter|deadlettered|dlq|discarded|poisoned|exhausted|abandoned|gaveup|parked|permanentlyfailed)"
_OF = "(job|task|work|run|event|message|delivery|processing|process|publish|send|dispatch|outbox|queue|execution|sync)"

# For each role, the kinds of type that suit it, and patterns for `plain` names, the likeliest first. A column gets the
# first role that it fits.
ROLES = {
    "status": (
        "text number",
        rf"status state {_OF}(status|state) (?!.*(http|response|last|prev)).*(status|state) phase stage statusid",
    ),
    "lease": (
        "time",
        f"""{_HOLD}(expires?|expired|expiry|expiration|until|till|deadline|ends?|timeout){_AT}
        (processing|running|inflight|invisible|visibility|heartbeat)(until|deadline|timeout|expires){_AT}""",
    ),
    "heartbeat": ("time", f".*(heartbeat|keepalive){_AT} last(seen|ping|alive){_AT}"),
    "locked": (
        "time",
        f"""({_HOLD}|picked|pickedup|acquired|fetched|dequeued|taken)(acquired)?{_AT}
        (running|processing|locked)(since|at)""",
    ),
    "started": ("time", f"{_OF}?(started|start|performed){_AT}"),
    "due": (
        "time",
        f"""next(attempt|try|run|execution|delivery|visible|fire){_AT}
        (available|visible|due|ready|eligible)(after|from)?{_AT} vt
        (run|process|execute|start|send|deliver|publish|perform)(at|after){_AT} notbefore{_AT}
        (next)?retry(at|after){_AT} nextretry{_AT} scheduled?(for)?{_AT} (delay|delayed|backoff|wait)until
        executiontime (process|runn|execut|claim|deliver|send)able(at|after|from){_AT}""",
    ),
    "retry_due": ("time", f"nextretry{_AT} retry(at|after){_AT}"),
    "done": (
        "time flag",
        f"""(is|date)?succeeded{_AT} (is|date)?completed{_AT} (is|date)?{_DONE}{_AT}
        (is)?(finished|finalized|ended|complete|completion){_AT} (end|finish)time (is|date)?{_HANDED}{_AT}""",
    ),
    "went_well": ("flag", "(is|was)?(success|successful|ok)"),
    "dead": ("time flag", f"(is)?{_DEAD}{_AT} (is)?failed{_AT} expiredat"),
    "cancelled": ("time flag", f"(is)?cancell?ed{_AT}"),
    "busy": ("flag", "(is)?(locked|picked|processing|running|inprogress|inflight|claimed|reserved)"),
    "updated": ("time", f"(last|date|status|state)?(updated?|modified|changed){_AT}"),
    "tried": ("time", f"last(attempt|attempted|tried|try|retry|run|error|failed|failure){_AT} attempted{_AT}"),
    "created": (
        "time",
        f"(date)?(created?|creation|inserted|enqueued|queued|received|added){_AT} occurred{_AT} timestamp",
    ),
    "fence": (
        "number",
        f"""(lease)?(fence|fencing)(token|number|counter|version|epoch)? {_HOLD}(epoch|generation|token|seq)
        (lease|claim)version""",
    ),
    "version": ("number", "(lock|row)version"),
    "limit": (
        "number",
        f"max(imum)?{_OF}?(attempt|attempts|tries|retry|retries|deliveries)(count)? (attempts?|retry)(limit|max)",
    ),
    "left": ("number", "(attempts|retries|tries)(left|remaining) remaining(attempts|retries|tries)"),
    "attempts": (
        "number",
        f"""(n|num|numberof|total|current|failed|retry|{_OF})?(attempts?|tries|try)(count|made|started|number|no)?
        (n|num|numberof)?(retry|retries|retried)(count|times|num)?
        (error|failure|fail|delivery|receive|read|executions?)(count|ct) failures""",
    ),
    "token": (
        "text uuid",
        f"({_HOLD}|fence|fencing|processing|owner|attempt|execution|run)token {_HOLD}(id|uuid|nonce) receipthandle",
    ),
    "owner": (
        "text uuid number",
        f"""({_HOLD}|picked|processing|taken|acquired)(by|owner|holder)(worker)?(id)?
        (assigned)?(worker|runner|processor|executor)(id|name)?""",
    ),
    "tenant": ("text uuid number", "tenant(id|key|slug)? (org|organi[sz]ation|workspace|team|company)id"),
    "error": (
        "text other",
        f"""(last|{_OF})?(error|err|exception|failure|fail|failed)(message|msg|text|reason|details?|json)? errors
        (last)?(error)?(traceback|stacktrace|backtrace) (last)?errorcode""",
    ),
    "outcome": ("text number", "(last)?(outcome|result|error|status|response)code (last)?(http|response)status(code)?"),
    "payload_hash": ("text", "payload(hash|digest|sha256)"),
    "payload_ref": ("text", "payload(ref|reference|url|uri)"),
    "payload": (
        "text other",
        f"""({_OF}|request|raw|serialized)?(payload|args|arguments|params|parameters|input|body|data|content)(json|data)?
        kwargs message envelope handler {_OF}?spec""",
    ),
    "type": (
        "text",
        """(job|task|work)(type|kind|class|name|identifier) (event|message)(type|name|kind) type kind task event topic
        handler(name)? action operation queue(name)?""",
    ),
}

# FAILED counts as dead, unless the table shows that failed rows are retried. HANDED counts as claimed if the table has
# another status for success.
RETRY, FAILED, HANDED = "retry", "failed", "handed"
STATES = {
    "queued": "pending queued available ready new todo waiting enqueued created received unprocessed unpublished unsent"
    " notstarted idle init initial open scheduled delayed deferred",
    RETRY: "retry retrying retryable retriable retrywait retryscheduled retrypending pendingretry awaitingretry"
    " waitingretry failedretryable retryablefailed retryablefailure retryableerror backoff requeued",
    "claimed": "running processing inprogress claimed leased locked inflight executing active started doing working"
    " sending publishing delivering dispatching reserved picked taken assigned inprocess busy",
    "succeeded": "succeeded success successful completed complete done processed published sent delivered finished"
    " handled acked acknowledged consumed relayed executed applied synced ok",
    HANDED: "dispatched",
    "dead": "dead deadletter deadlettered dlq discarded exhausted gaveup givenup abandoned permanentlyfailed"
    " failedpermanent failedpermanently permanentfailure failedfinal terminalfailed poison poisoned"
    " buried undeliverable parked",
    FAILED: "failed error errored failure fail",
    "ended": "timeout timedout expired interrupted aborted crashed killed lost stalled stuck",  # dead too
    "unknown": "unknown indeterminate indoubt ambiguous uncertain outcomeunknown unknownoutcome needsreview manualreview",
    "quarantined": "quarantined quarantine invalid",
    "failed_terminal": "failedterminal cancelled canceled skipped ignored suppressed superseded willnotsend rejected",
}
# A start refuses a mapping that leaves out a column or a state with one of these names, and only warns of the others above.
# Never add one, because a start that works today must keep working.
PLAIN_NAMES = (
    "tenant orgid organizationid organisationid workspaceid teamid fencingtoken fencetoken leaseepoch attempt attemptcount"
    " tries maxtries attemptlimit lockedby leasedby claimedby workerid worker resultcode payloaddigest payloadsha256"
    " payloadreference payloadurl"
    " pending todo new ready waiting available enqueued running processing inprogress doing leased locked started active"
    " done completed complete success successful finished failed dead failure discarded"
    " needsreview indoubt ambiguous uncertain invalid"
)
TABLE_NAMES = re.compile("job|task|queue|outbox|inbox|work|deliver|webhook|message|event|run", re.IGNORECASE)
HISTORY_NAMES = re.compile(r'(attempt|log|history|archive|execution)s?"?$', re.IGNORECASE)

# The patterns below only keep a write from being drafted, so a word too many does no harm. Those for columns are about
# the `plain` names of columns without a role.
POLLED_TABLE_NAMES = re.compile("outbox|inbox|queue", re.IGNORECASE)
PARENT_NAMES = re.compile(r'(run|flow|job|task|batch|batche|campaign|pipeline|execution|saga)s?"?$', re.IGNORECASE)
STATE_TABLE_NAMES = re.compile(
    "(queue|ready|pending|schedule|claim|lease|lock|state|status|statuse|outbox|dispatch)s?$"
)
STATE_NAMES = re.compile("(?!.*(http|response|last|prev|trace)).*(status|state|stage|phase)(name|id)?")
SCHEDULE_NAMES = re.compile("cron|recurr|rrule|frequency|^repeat|^nextfire")
CLAIM_TIME_NAMES = re.compile("expir|deadline|until|valid|ttl|cutoff|after|before|next|retry")
CONTROL_NAMES = re.compile(
    "attempt|retr(y|ie)|tries|remaining|(?<!b)lock|(?<!re)lease|claim|worker|reserv|assign|depend|blocked|pause|cancel"
    "|expir|ttl|maxage|fail|dead|pid$|node|instance|host"
)
# What a run reports, and how long to wait between runs.
INERT_NAMES = re.compile(
    "result|output|response|error|reason|duration|latency|progress|log|stack|trace|backoff|interval|delay|timeout"
    "|seconds|policy|strategy"
)
NO_COUNTER_NAMES = re.compile(
    "id$|priority|amount|cents|price|size|bytes|code$|version|duration|latency|progress|interval|delay|timeout|seconds|ms$"
)
HANDED_NAMES = re.compile("delivered|dispatched|consumed|executed")
BROKER_NAMES = re.compile(
    "celery|sidekiq|resque|bullmq|dramatiq|temporal|inngest|qstash|broker|^(bull|a?rq|sqs|huey|queue|cloud)(job|task|message)"
)
WORK_ID_NAMES = re.compile("(message|event|job|task|delivery|notification|original|previous|retryof)id$")


def plain(name: str) -> str:
    """Return a name without case and separators."""
    return re.sub(r"[\W_]", "", name).lower()
