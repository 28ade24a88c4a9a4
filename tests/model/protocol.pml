/*
 * One work item and everybody who may touch it. Spin tries every order of their steps.
 *
 * Each `::` of a process is one step: a condition, then what changes. A step is one transaction, or one arrival at the target.
 * Between two steps anybody may pause for any length of time. So a lease may run out at any moment, and no step asks for it.
 *
 * `row` is the item as the database has it. `move(from, verb, to)` marks each arrow of the state machine; a test compares them with
 * workitems/states.py. Comments name the function of the product whose rule a definition repeats. docs/internals/model.md says the rest.
 *
 *   spin -a -DTARGET=B -DLEFT_OUT=ASK_FIRST protocol.pml && gcc -DSAFETY -o pan pan.c && ./pan -m100000
 *   spin -t -DTARGET=B -DLEFT_OUT=ASK_FIRST protocol.pml        prints the steps to the fault, each with its process
 *
 *   TARGET       what performs the effect, A to D
 *   MOVES_TO     the job type moves to this target at some moment
 *   MOVES_BACK=1 and later back to the first one
 *   FAILOVER=1   a standby that lacks the last commits takes over at some moment
 *   FAILOVER=2   only one whose last commit shows that the item has run out of attempts, which takes far fewer states
 *   RESTORE=1    a backup takes the place of the database at some moment, on the same timeline
 *   FROZEN=1     people decide without waiting for the earlier worker, and it reports its success late
 *   OLD_WORKER=1 an old worker takes part, which stamps no effect
 *   FIRST_RUN=1  a person has to approve the first run
 *   API=1        the first target, of type C, may answer pending, decline an operation, limit the rate, and forget a key
 *   NO_LOOK_UP=1 it cannot be asked
 *   UNDECLARED=1 it acts at each call, and nobody has declared that it drops repeats
 *   WEBHOOKS=1   it tells how an operation ended: at any later moment, and any number of times
 *   CANCELS=1    operators may cancel a running item
 *   REDRIVES=1   they may redrive an item that ran out of attempts, or close it; deploys switch `redrive_failed` on and off
 *   RETENTION=1  retention or an erasure deletes the payload of such an item
 *   LEFT_OUT     the one rule that this run does without
 *   FIND         the one fault that this run looks for
 *
 * The "old worker" is the manual's foreign worker. The model differs from the product in these ways:
 * - A webhook that arrives before the worker has saved the provider's reference is stored and applied later. Here it just arrives late.
 * - A webhook that ends an item also raises its fence. No property depends on that, because every other write checks the state too.
 * - A worker commits the writes of many items together. Each has its own fence check, so a separate commit is equivalent.
 * - A suspended database allows no writes here. The real one still lets a worker end its claim, and stores late outcomes.
 * - If a failover loses the commit that replaced an item, the new operation counts as never enqueued, unless the item
 *   is left as one that ran out of attempts.
 * - Only the fence stops the `begin` of a cancelled claim here. The real statement also checks the state, and either is enough.
 * - Target type E is left out. It follows the rules of type A, except that its effect may happen twice.
 *
 * Spin looks for a stuck item wherever a run stops. That is enough, because no run goes on for ever.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define FENCE_IN_WRITES           1   /* a worker's write counts only under the fence of the item's last claim */
#define ASK_FIRST                 2   /* a claim asks before it acts where an earlier one may have acted */
#define CLOSE_THE_DOOR            3   /* whoever asks raises the fence at the target before the look */
#define FENCE_AT_TARGET           4   /* the target refuses a write with a lower fence than it has seen */
#define RUN_RAISES_FENCE          5   /* a reconcile run and a redrive raise the fence and leave the attempts as they are */
#define TIMELINE_IN_FENCE         6   /* the server's timeline is a part of the fence */
#define ASK_AFTER_FAILOVER        7   /* a claim asks where a failover may have lost an earlier one */
#define BEGIN_NAMES_STATE         8   /* `begin` finds its row only while the item is claimed; a sweep leaves the fence as it is */
#define CLEARANCE_ENDS_AT_CLAIM   9   /* a claim after a failover asks, whatever answer cleared it before */
#define CLEARANCE_ENDS_AT_REVOKE 10   /* and so does the claim after a revoke */
#define CLEARANCE_ENDS_NOTHING   11   /* an item of type C without attempts left is unknown, also where its last attempt was cleared */
#define DOUBT_OTHER_KEYS         12   /* a look-up by our key says nothing of a worker that acts under a key of its own */
#define DOUBT_OTHER_SYSTEMS      13   /* a system says nothing of an effect that began at another one */
#define START_OF_D_COUNTS        14   /* an item of type D is not queued again once its handler has started */
#define ANSWER_OF_THIS_TIMELINE  15   /* an answer from before a failover allows no redrive and no abandon */
#define NOBODY_TAKES_OVER_D      16   /* a claim of type D leaves no attempt with which another one could take over */
#define BEGIN_ENDS_CLEARANCE     17   /* a revoke of a claim that has begun ends its clearance */
#define DENIAL_STANDS            18   /* one person cannot overturn "it did not happen", said by the system since the last claim */
#define DOUBT_WHAT_WAITS         19   /* a queued item that a person ends is unknown where an earlier claim may have acted */
#define ANSWER_OF_THIS_SYSTEM    20   /* an answer of the system that a job type moved away from allows nothing any more */
#define DOUBT_CLEARED_AT_B       21   /* a clearance from before a failover does not let an item of type B end as failed */
#define FAIL_OF_THIS_TIMELINE    22   /* a claim or a run from before a failover does not end its item as failed */
#define DOUBT_LOST_KEYS          23   /* nor does that look-up say anything where a failover may have lost such a worker's claim */
#define OLD_WORKERS_STAY_OUT     24   /* a worker that does not stamp gets no item from before a failover */
#define START_OF_D_NAMES_SYSTEM  25   /* an item whose handler acted without `begin` remembers at which system */
#define DOUBT_QUARANTINED        26   /* a quarantined item that a person ends is unknown where a claim may have acted */
#define TWO_REPLACE              27   /* it takes two persons to replace such an item */
#define DOUBT_LOST_MOVES         28   /* after a failover, a job type that moved there and back may have acted in between */
#define CLEARANCE_IS_USED        29   /* a clearance covers one claim, also one that does not count since it ran beside others */
#define D_RUNS_ALONE             30   /* a claim of type D counts as one that ran alone, so that nobody takes it over */
#define TAKEOVER_RUNS_ALONE      31   /* every takeover but the first runs alone, so that this claim counts */
#define LAST_ATTEMPT_TAKEN_OVER  32  /* an item whose last claim ran beside others is taken over, also where no attempt is left */
#define START_OF_THIS_TIMELINE   33   /* after a failover, nothing starts under a claim from before */
#define PENDING_IS_NO_SUCCESS    34   /* an item whose call is answered pending waits, and is asked about */
#define PENDING_ENDS_CLEARANCE   35   /* such a claim costs no attempt, but it has used its clearance */
#define PENDING_KEEPS_WINDOW     36   /* a pending item is not sent again once the provider may have forgotten its key */
#define LIMIT_CLEARS_NO_DOUBT    37   /* a 429 takes back the stamp of its own claim, and no earlier one */
#define REPEATS_ARE_DECLARED     38   /* a claim repeats a call only if somebody has declared that the provider drops repeats */
#define DENIAL_NEEDS_DECLARATION 39   /* without that, a look-up that finds nothing does not say "it did not happen" */
#define WEBHOOK_ONLY_ENDS        40   /* a webhook never queues an item again */
#define REFUSAL_OF_ONLY_CALL     41   /* a refusal by webhook or look-up ends no item that may have made a second operation */
#define MARK_SUSPENDS            42   /* a database that is behind the high-water mark is suspended until a new epoch starts */
#define SUSPENSION_ENDS_CLAIMS   43   /* while it is suspended, nothing starts or fails under a claim that the backup holds */
#define EPOCH_RAISES_TIMELINE    44   /* a new epoch has a timeline that no fence had before */
#define DOUBT_RESENT             45   /* an operation that arrives as new after a restore may have run in the lost time */
#define REPORT_VOIDS_VERDICT     46   /* a late outcome voids "it did not happen", said by people who did not know it */
#define REPORT_VOIDS_RERUN       47   /* and the redrive that followed, unless its claim has begun */
#define CANCEL_NEVER_BEGUN       48   /* the application cancels no item that an earlier claim has begun */
#define DOUBT_CANCELLED          49   /* nor one whose claim a failover may have lost */
#define CANCEL_HEEDS_STAMP       50   /* a running item that an operator cancels is unknown if its claim has begun */
#define CANCEL_HEEDS_START_OF_D  51   /* or its handler of type D has started */
#define CANCEL_HEEDS_EARLIER     52   /* or an earlier claim may have acted */
#define CANCEL_RAISES_FENCE      53   /* its worker can no longer begin */
#define SCHEDULE_HEEDS_CANCEL    54   /* the schedule does not redrive it */
#define REPLACED_STAYS_FINAL     55   /* an item that ran out of attempts is not redriven once it is replaced */
#define CLOSED_STAYS_FINAL       56   /* nor once an operator has cancelled it */
#define DOUBT_FAILED             57   /* nor where a failover may have lost its replacement */
#define REFUSE_AHEAD_OF_DELETION 58   /* nor when its payload is about to be deleted */
#define TWO_REPLACE_FAILED       59   /* it takes two to replace it where a failover may have lost its redrive, whatever the option says now */
#define DOUBT_OUTLASTS_CLOSING   60   /* also when it has got a new fence since */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define SECOND_EFFECT             1   /* for one decision of a person, where the first one is the enqueue */
#define FENCE_GIVEN_TWICE         2
#define FAILED_BUT_ACTED          3   /* called failed, and the effect is there or arrives later */
#define SUCCESS_UNDONE            4
#define DENIAL_OVERTURNED         5   /* succeeded on one person's word, against the system's, and nothing had happened */
#define ITEM_STUCK                6   /* it has not ended, and nobody can take a step */
#define ITEM_RUNS_ON              7   /* it is claimed again and again, however often it ends its worker */
#define SUCCESS_WITHOUT_EFFECT    8   /* called succeeded on no person's word, and the effect is not there */
#define REPORT_IGNORED            9   /* it runs again or is called failed on people's word, which a late outcome has overtaken */
#define CANCEL_IGNORED           10   /* it is claimed after an operator's cancel, and no person has redriven it as an unknown item */
#define PAYLOAD_LOST             11   /* its payload is deleted, and it has not ended */
#define never(wrong, happened) assert(!((happened) && (find == 0 || find == wrong)))

#define A 1                        /* same database */
#define B 2                        /* conditional store */
#define C 3                        /* idempotent API */
#define D 4                        /* plain external system */
#define SPAN 32                    /* fences of one timeline */

/* The settings of a run. Each may be given to spin by -D; the checker takes all of them anew from the variable MODEL, so that it is
   compiled once. */
#ifndef TARGET
#define TARGET B
#endif
#ifndef MOVES_TO
#define MOVES_TO 0
#endif
#ifndef MOVES_BACK
#define MOVES_BACK 0
#endif
#ifndef FAILOVER
#define FAILOVER 0
#endif
#ifndef RESTORE
#define RESTORE 0
#endif
#ifndef FROZEN
#define FROZEN 0
#endif
#ifndef OLD_WORKER
#define OLD_WORKER 0
#endif
#ifndef FIRST_RUN
#define FIRST_RUN 0
#endif
#ifndef API
#define API 0
#endif
#ifndef NO_LOOK_UP
#define NO_LOOK_UP 0
#endif
#ifndef UNDECLARED
#define UNDECLARED 0
#endif
#ifndef WEBHOOKS
#define WEBHOOKS 0
#endif
#ifndef CANCELS
#define CANCELS 0
#endif
#ifndef REDRIVES
#define REDRIVES 0
#endif
#ifndef RETENTION
#define RETENTION 0
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 2
#endif
#ifndef CEILING
#define CEILING 2
#endif
#ifndef SPARE
#define SPARE 1
#endif
#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte acts_at[2], moves_back = MOVES_BACK, failover = FAILOVER, old_worker = OLD_WORKER, first_run = FIRST_RUN;
byte restore = RESTORE, frozen = FROZEN;
byte api = API, no_look_up = NO_LOOK_UP, undeclared = UNDECLARED, webhooks = WEBHOOKS;
byte cancels = CANCELS, redrives = REDRIVES, retention = RETENTION;
byte max_attempts = ATTEMPTS;      /* of all targets but D, which has one */
byte ceiling = CEILING;            /* how often an item may run, with what people grant */
byte spare = SPARE;                /* how often something may still happen that costs no attempt: this model's own bound */
byte left_out = LEFT_OUT, find = FIND;

mtype = { queued, claimed, succeeded, failed_terminal, unknown, quarantined };                              /* states */
mtype = { claim, takeover, heartbeat, begin, complete, fail, release, park, quarantine, sweep };            /* verbs of workers and keepers */
mtype = { revoke, reconcile, redrive, verdict, abandon, approve, reject, replace };                         /* verbs of people */
mtype = { webhook, void, cancel };                                                                          /* of the provider; of a late outcome; of the application */
mtype = { nobody, the_system, a_person };                                                                   /* who says that it did not happen */
mtype = { idle, asking, ready, calling, answered, refused, adrift, found, absent, unclear };   /* how far a process is */
mtype = { pending, declined, limited, withdrawn };                                                          /* and at an API */

typedef Row {
    mtype state;
    byte fence;                    /* timeline * SPAN + number */
    byte left;                     /* how many attempts it may still take */
    byte spent;                    /* how many are held against it */
    bool first_run_waits;          /* for a person to approve it */
    bool waiting;                  /* claimed, but its handler has not started: known of type D alone */
    bool beside;                   /* claimed by a worker that runs other items too: ran_beside_others */
    bool rescued;                  /* and that claim is a takeover: not is_first_takeover */
    bool stamps;                   /* the worker of the last claim is one that stamps `begin` */
    bool begun;                    /* and it has done so */
    bool ever_begun;               /* some claim has */
    bit begun_at;                  /* at which system; before that, the system of the enqueue */
    bool foreign;                  /* some claim was of a worker that does not stamp */
    bool cleared;                  /* the attempt of now, or the next one of a queued item, acts without asking */
    bool is_pending;               /* the provider has said so since the last redrive: pending_since */
    bool redriven;                 /* known at an API alone */
    bool asked;                    /* a run has asked since it became unknown */
    mtype denied_by;               /* who says, under the fence of now, that it did not happen */
    bool denied_late;              /* and looked when nothing was under way any more */
    bool denied;                   /* the system has said so since the last claim */
    bool closed;                   /* a person closed it: nobody can tell, or it ran out of attempts and is not wanted */
    bool ran_out;                  /* it has failed because its attempts ran out: known with REDRIVES alone */
    bit ran_out_on;                /* the timeline of its last claim then */
    bool abandoned;                /* its outcome code says so: known with CANCELS alone */
    bool stopped;                  /* no column: an operator's cancel stands */
    byte replaced;                 /* a new operation stands in for it: 1 + the decision whose work that is; 0: none does */
    byte decision;                 /* of which person's decision this is the work */
};

Row row, standby;
bit timeline;                      /* fencewatch.timeline(): a promotion raises it, and so does a new epoch */
bool suspended;                    /* fencewatch.suspension() */
bool resent;                       /* the backup lacked the item, and its producer has sent it again */
bit system;                        /* where the job type acts now */
bool moved;                        /* it has acted elsewhere since the enqueue */
bool expiring, deleted;            /* its payload: is_being_deleted */

/* The outside world. */
byte decisions;                    /* how often people let it act on their own word */
byte effects;                      /* one bit for each of them, and one for the enqueue */
byte written;                      /* A: those that stand in this database, and are lost with the rest */
byte seen;                         /* B: the highest fence that came by */
bool key_known[2];                 /* B, C: whether each system has acted under our key */
bool old_key_known;                /* and that of the old worker */
byte under_way;                    /* API: the operations that are pending, with the bits of `effects` */
bool one_paid, one_declined;       /* API: how operations under our key have ended */
bool window_over;                  /* API: it has forgotten the key */
byte call[3];                      /* the fence of each worker's call that is under way */
byte newest_fence;
bool overtaken;                    /* a late outcome has come since people last said "it did not happen" */
bool person_erred;                 /* "it did not happen", said of what had happened: nobody but that person could have known */
bool failure_outdated;             /* a failover has left it as it ran out of attempts, and lost what people did next */
bool substitute_lost;              /* they had replaced it, and the new operation may have acted */

#define target acts_at[system]
#define at_most(kind) (kind == D -> 1 : max_attempts)
#define fence_lost (timeline != row.fence / SPAN)                                /* may_be_lost(fence >> 32) */
#define enqueue_lost (timeline != 0 && rule(ASK_AFTER_FAILOVER) && (!resent || rule(DOUBT_RESENT)))   /* may_be_lost(enqueue_timeline) */
#define may_repeat (target == A && system == 0 && !(moved && rule(DOUBT_LOST_MOVES)))
#define acted_before (row.ever_begun || !may_repeat && (row.foreign || enqueue_lost))
#define may_have_acted (acted_before && !row.cleared && rule(ASK_FIRST))
#define door_closed (target == B && !(fence_lost && rule(DOUBT_CLEARED_AT_B)) || !rule(CLEARANCE_ENDS_NOTHING))
#define may_still_land (acted_before && !(row.cleared && door_closed))
#define started_unstamped (target == D && row.stamps && !row.begun && !row.waiting)
#define held_by_others (row.foreign || timeline != 0 && (old_worker && rule(DOUBT_LOST_KEYS) || moved && rule(DOUBT_LOST_MOVES)))   /* acted_at */
#define is_api(at) (api && at == 0)
#define began_at(at) (row.foreign || row.begun_at == at || !rule(DOUBT_OTHER_SYSTEMS))
#define can_be_asked ((target == B || target == C) && !(is_api(system) && no_look_up) && began_at(system))
#define drops_repeats(at) (!(is_api(at) && undeclared))
#define one_operation (!((undeclared || moved) && (row.redriven || timeline != 0)) || !rule(REFUSAL_OF_ONLY_CALL))
#define fresh (row.denied_by != nobody && !(fence_lost && rule(ANSWER_OF_THIS_TIMELINE)))
#define settled (call[0] == 0 && call[1] == 0 && call[2] == 0)                    /* settles_at: no call takes longer */

#define check() \
    never(FAILED_BUT_ACTED, row.state == failed_terminal && effects != 0 && !person_erred && !failure_outdated)

#define move(from, verb, to) \
    printf("%d %e %e %e\n", _pid, from, verb, to); \
    never(SUCCESS_UNDONE, row.state == succeeded); \
    never(SUCCESS_WITHOUT_EFFECT, to == succeeded && verb != verdict && effects == 0); \
    row.state = to; \
    check()

/* The guard gives each new fence out, whoever asks for it. */
inline raise_fence() {
    row.fence = (rule(TIMELINE_IN_FENCE) && row.fence < timeline * SPAN -> timeline * SPAN : row.fence) + 1;
    never(FENCE_GIVEN_TWICE, row.fence <= newest_fence);
    never(ITEM_RUNS_ON, row.fence % SPAN == 0);
    newest_fence = row.fence;
    row.denied_by = nobody; row.denied_late = false
}

inline act(by_decision) {
    printf("%d acts\n", _pid);
    never(SECOND_EFFECT, (effects >> by_decision) & 1 || row.replaced == by_decision + 1 && !((api || frozen) && person_erred));
    never(SECOND_EFFECT, substitute_lost && !((api || frozen) && person_erred));
    effects = effects | (1 << by_decision);
    check()
}

#define uncounted (row.waiting || row.beside)                                     /* the claim before this one, if it did not end */

/* The guard's part of every claim. */
inline take(stamping, alone) {
    never(CANCEL_IGNORED, row.stopped);
    row.cleared = row.cleared && (row.state == queued || row.waiting || row.beside && !rule(CLEARANCE_IS_USED)) &&
                  !(fence_lost && rule(CLEARANCE_ENDS_AT_CLAIM));
    row.left = (stamping && target == D -> uncounted && !rule(NOBODY_TAKES_OVER_D) : row.left + uncounted - 1);
    row.spent = row.spent + 1 - uncounted;
    raise_fence();
    row.rescued = row.state == claimed && stamping && !alone;
    row.stamps = stamping; row.foreign = row.foreign || !stamping;
    row.begun = false; row.denied = false;
    row.waiting = stamping && target == D;
    row.beside = stamping && !alone
}

/* What leaving `claimed` does to the row. `unspent`: the attempt is not held against the item. */
inline let_go(unspent) {
    if
    :: row.state == queued ->
        row.cleared = row.cleared && unspent && !fence_lost;
        row.left = (row.left + unspent > 0 -> row.left + unspent : 1);
        row.spent = row.spent - unspent
    :: row.state == unknown ->
        row.begun_at = (started_unstamped && rule(START_OF_D_NAMES_SYSTEM) -> system : row.begun_at);
        row.ever_begun = row.ever_begun || started_unstamped
    :: else
    fi;
    row.waiting = false; row.beside = false; row.rescued = false; row.asked = false
}

#define same_server (fence / SPAN == timeline)
#define may_start (same_server || !rule(START_OF_THIS_TIMELINE))
#define mine (row.state == claimed && (row.fence == fence || !rule(FENCE_IN_WRITES)) && !(suspended && rule(SUSPENSION_ENDS_CLAIMS)))

inline write_complete()   { if :: mine -> move(claimed, complete, succeeded); let_go(0) :: else fi }
inline write_fail()       { if :: mine -> move(claimed, fail, failed_terminal); let_go(0) :: else fi }
inline write_park()       { if :: mine -> move(claimed, park, unknown); let_go(0) :: else fi }
inline write_quarantine() { if :: mine && !row.begun -> move(claimed, quarantine, quarantined); let_go(0) :: else fi }

inline void_verdict() { raise_fence(); row.cleared = false; row.closed = false; row.asked = false }

/* `late_outcome`: the worker's claim is over, and it says that it has acted. */
inline write_late_outcome() {
    printf("%d reports late\n", _pid);
    overtaken = true;
    if
    :: rule(REPORT_VOIDS_VERDICT) && row.state == unknown -> void_verdict(); move(unknown, void, unknown)
    :: rule(REPORT_VOIDS_VERDICT) && row.state == failed_terminal -> raise_fence(); move(failed_terminal, void, failed_terminal)
    :: rule(REPORT_VOIDS_RERUN) && row.state == queued && row.cleared -> void_verdict(); move(queued, void, unknown)
    :: rule(REPORT_VOIDS_RERUN) && row.state == claimed && row.cleared && !row.begun -> void_verdict(); move(claimed, void, unknown); let_go(0)
    :: rule(REPORT_VOIDS_RERUN) && row.state == quarantined -> void_verdict(); move(quarantined, void, unknown)
    :: else -> row.cleared = row.cleared && !rule(REPORT_VOIDS_RERUN)
    fi
}

#define may_run_again (row.left > 0 || row.spent < at_most(target))

inline run_out() { row.ran_out = redrives; row.ran_out_on = redrives && row.fence >= SPAN; let_go(0) }

/* `release`: queued while attempts are left, else failed or unknown. */
inline write_release(unspent) {
    if
    :: !mine || row.begun
    :: mine && !row.begun && (unspent || may_run_again) -> move(claimed, release, queued); let_go(unspent)
    :: mine && !row.begun && !(unspent || may_run_again) && may_still_land -> move(claimed, park, unknown); let_go(0)
    :: mine && !row.begun && !(unspent || may_run_again) && !may_still_land -> move(claimed, fail, failed_terminal); run_out()
    fi
}

/* `retry`: the item goes back to the queue with its stamp, and the attempt counts. */
inline write_retry() {
    if
    :: mine && row.left > 0 && (target == B || target == C) -> move(claimed, release, queued); let_go(0)
    :: else -> write_park()
    fi
}

/* The item waits in the queue with its stamp, at no cost. The deadline may be over at each ask, and is once `spare` is used up. */
inline write_pending() {
    if
    :: !mine
    :: mine && (!row.is_pending || spare > 0) ->
        spare = spare - row.is_pending; row.is_pending = true;
        row.cleared = row.cleared && !rule(PENDING_ENDS_CLEARANCE);
        move(claimed, release, queued); let_go(1)
    :: mine && row.is_pending -> write_park()
    fi
}

/* An API makes an operation, or repeats its reply to a key that it knows. That reply may be an outdated "pending". */
inline arrive_at_api(decision) {
    if
    :: key_known[0] && !undeclared ->
        if
        :: one_paid -> reply = answered
        :: one_declined -> reply = declined
        :: reply = pending
        fi
    :: else ->
        key_known[0] = true;
        if
        :: act(decision); one_paid = true; reply = answered
        :: one_declined = true; reply = declined
        :: never(SECOND_EFFECT, (under_way >> decision) & 1); under_way = under_way | (1 << decision); reply = pending
        fi
    fi
}

/* A call reaches its target, however late. `reply`: the next phase of a worker that waits for it. */
inline arrive(me, at, decision) {
    if
    :: acts_at[at] == B && call[me] < seen && rule(FENCE_AT_TARGET) -> reply = idle
    :: acts_at[at] == B && !(call[me] < seen && rule(FENCE_AT_TARGET)) -> reply = answered; key_known[at] = true; seen = call[me]; act(decision)
    :: acts_at[at] == C && !is_api(at) && key_known[at] -> reply = answered
    :: acts_at[at] == C && !is_api(at) && !key_known[at] -> reply = answered; key_known[at] = true; act(decision)
    :: is_api(at) -> arrive_at_api(decision)
    :: acts_at[at] == D -> reply = answered; act(decision)
    fi;
    call[me] = 0
}

/* Ask a system what became of the item: `found`, `absent` or `unclear`; an API also `pending` or `declined`. Whoever asks carries a fence. */
inline look(fence, at) {
    if
    :: answer = unclear                                      /* none came */
    :: is_api(at) && !no_look_up && began_at(at) ->
        if
        :: one_paid -> answer = found
        :: under_way -> answer = pending
        :: one_declined && one_operation -> answer = declined
        :: else -> answer = (one_declined || held_by_others || undeclared && rule(DENIAL_NEEDS_DECLARATION) -> unclear : absent)
        fi
    :: (acts_at[at] == C && !is_api(at) || acts_at[at] == B && fence >= seen) && began_at(at) ->
        seen = (acts_at[at] == B && rule(CLOSE_THE_DOOR) -> fence : seen);
        answer = (key_known[at] -> found : (held_by_others && rule(DOUBT_OTHER_KEYS) -> unclear : absent))
    fi
}

inline stamp(at) {
    move(claimed, begin, claimed);
    row.begun = true; row.ever_begun = true; row.begun_at = at; row.waiting = false
}

#define may_send_again (drops_repeats(at) || !rule(REPEATS_ARE_DECLARED))
#define within_window (!(is_api(at) && open && window_over) || row.is_pending && !rule(PENDING_KEEPS_WINDOW))   /* act_before */

bool first_is_busy;                /* workers are alike: the second claims only while the first is busy */

proctype Worker(byte me) {
    mtype phase = idle, answer, reply;
    byte fence, decision;
    bool asks, open, first_stamp;
    bit at;
end:
    do
    :: atomic {
        if
        :: phase == idle && !suspended && (row.left > 0 || row.beside && rule(LAST_ATTEMPT_TAKEN_OVER)) &&
           (row.state == queued && !row.first_run_waits || row.state == claimed) && (me == 0 || first_is_busy) ->
            if
            :: row.state == queued -> take(true, true); move(queued, claim, claimed)
            :: row.state == queued && spare > 0 && (target != D || !rule(D_RUNS_ALONE)) ->
                spare--; take(true, false); move(queued, claim, claimed)
            :: row.state == claimed -> take(true, true); move(claimed, takeover, claimed)
            :: row.state == claimed && row.beside && target != D && (!row.rescued || !rule(TAKEOVER_RUNS_ALONE)) ->
                take(true, false); move(claimed, takeover, claimed)
            fi;
            fence = row.fence; decision = row.decision; at = system; asks = may_have_acted;
            open = target == C && (asks || row.cleared);
            phase = (asks -> asking : ready)
        :: phase == asking ->
            look(fence, at);
            if
            :: !mine -> phase = idle
            :: mine && answer == found -> write_complete(); phase = idle
            :: mine && answer == declined -> phase = declined
            :: mine && (answer == pending || row.is_pending && answer == unclear) -> write_pending(); phase = idle
            :: mine && (answer == unclear || answer == absent && !drops_repeats(at)) -> write_park(); phase = idle
            :: mine && (answer == absent || answer == unclear && is_api(at) && began_at(at) && !held_by_others) && may_send_again ->
                phase = ready
            :: mine && spare > 0 -> spare--; write_release(1); phase = idle           /* its worker shuts down before it asks */
            fi;
            answer = 0
        :: phase == ready && mine ->
            if
            :: !may_start -> phase = idle
            :: may_start && acts_at[at] == A ->                                       /* one commit */
                act(decision); written = 1 << decision; write_complete(); phase = idle
            :: may_start && acts_at[at] == D ->                                       /* the handler starts; it may forget `begin` */
                move(claimed, heartbeat, claimed); row.waiting = false; phase = calling
            :: may_start && acts_at[at] != A && within_window -> first_stamp = is_api(at) && !row.ever_begun; stamp(at); phase = calling
            :: open -> write_park(); phase = idle                                     /* the payload is not understood */
            :: !open -> write_quarantine(); phase = idle
            :: write_release(0); phase = idle                                         /* the handler raises before it begins */
            :: spare > 0 -> spare--; write_release(1); phase = idle                   /* something of our own is away */
            fi;
            never(REPORT_IGNORED, phase == calling && overtaken && decision != 0);
            call[me] = (phase == calling -> fence : 0)
        :: phase == ready && !mine ->
            if
            :: row.fence == fence && acts_at[at] != A && (row.stopped || !rule(BEGIN_NAMES_STATE)) -> phase = calling; call[me] = fence
            :: else -> phase = idle
            fi
        :: phase == calling ->
            if
            :: arrive(me, at, decision); phase = reply
            :: is_api(at) && spare > 0 -> spare--; call[me] = 0; phase = limited      /* not now: nothing was done */
            :: call[me] = 0; phase = refused                                          /* refused for good: nothing was done */
            :: mine -> write_park(); phase = adrift                                   /* no answer: the call may still arrive */
            :: mine && acts_at[at] != D -> write_retry(); phase = adrift              /* or the next claim asks */
            :: mine && started_unstamped && !rule(START_OF_D_COUNTS) -> write_release(1); phase = adrift
            :: phase = adrift                                                         /* the worker dies */
            fi
        :: phase == answered ->
            if
            :: frozen && !mine -> write_late_outcome()
            :: acts_at[at] == D && !row.begun -> write_park()                         /* it returned without `begin` */
            :: else -> write_complete()
            fi;
            phase = idle
        :: phase == refused ->
            if
            :: open -> write_park()
            :: !open && (same_server || !rule(FAIL_OF_THIS_TIMELINE)) -> write_fail()
            :: !open && !same_server && rule(FAIL_OF_THIS_TIMELINE)
            fi;
            phase = idle
        :: phase == pending ->
            if
            :: rule(PENDING_IS_NO_SUCCESS) -> write_pending()
            :: else -> write_complete()
            fi;
            phase = idle
        :: phase == declined ->                                                       /* conclusive: it rules out earlier calls too */
            if
            :: same_server -> write_fail()
            :: open -> write_park()                                                   /* it may be one of several operations */
            :: else
            fi;
            phase = idle
        :: phase == limited ->
            if
            :: mine ->                                                                /* withdraw_stamp */
                row.begun = false; row.ever_begun = !first_stamp && rule(LIMIT_CLEARS_NO_DOUBT); phase = withdrawn
            :: else -> phase = idle
            fi
        :: phase == withdrawn ->
            if
            :: write_release(1)                                                       /* a 429 */
            :: write_release(0)                                                       /* a 401, or no connection */
            fi;
            phase = idle
        :: phase == adrift ->
            if
            :: arrive(me, at, decision)
            :: call[me] = 0                                                           /* the call is lost */
            fi;
            phase = idle
        fi;
        if
        :: phase == idle -> fence = 0; decision = 0; asks = false; open = false; first_stamp = false; at = 0
        :: else
        fi;
        reply = 0;
        if :: me == 0 -> first_is_busy = phase != idle :: else fi
    }
    od
}

/* It claims, acts under a key of its own, and completes. */
proctype OldWorker(byte me) {
    byte fence;
    bool paid;
    bit at;
end:
    do
    :: atomic { !suspended && fence == 0 && row.left > 0 && !row.ever_begun && (timeline == 0 || !rule(OLD_WORKERS_STAY_OUT)) &&
                (row.state == queued && !row.first_run_waits || row.state == claimed) ->
        if
        :: row.state == queued -> take(false, false); move(queued, claim, claimed)
        :: else -> take(false, false); move(claimed, takeover, claimed)
        fi;
        fence = row.fence; call[me] = fence; at = system
    }
    :: atomic { fence != 0 && !paid ->
        if
        :: acts_at[at] == A && mine -> act(0); written = 1
        :: acts_at[at] == C && !old_key_known -> old_key_known = true; act(0)
        :: acts_at[at] == C && old_key_known
        :: acts_at[at] == A && !mine -> fence = 0
        fi;
        paid = fence != 0; call[me] = 0;
        if
        :: acts_at[at] == A && paid -> write_complete(); fence = 0; paid = false
        :: else
        fi
    }
    :: atomic { fence != 0 && !paid -> call[me] = 0; fence = 0 }
    :: atomic { fence != 0 && paid -> write_complete(); fence = 0; paid = false }
    od
}

#define never_began (row.stamps && !row.begun && !started_unstamped)
#define never_started (row.waiting && (target != D || spare > 0))
#define used_up (!never_started && row.spent >= at_most(target))

/* `sweep`: an item whose attempts and lease are over. Its fence stays. */
proctype Keeper() {
end:
    do
    :: atomic { !suspended && row.state == claimed && row.left == 0 && !(target != D && row.beside) ->
        if
        :: !never_began -> move(claimed, sweep, unknown); let_go(0)
        :: never_began && never_started -> spare = spare - (target == D); move(claimed, sweep, queued); let_go(1)
        :: never_began && !never_started && !used_up -> move(claimed, sweep, queued); let_go(0)
        :: never_began && used_up && may_still_land -> move(claimed, sweep, unknown); let_go(0)
        :: never_began && used_up && !may_still_land -> move(claimed, sweep, failed_terminal); run_out()
        fi
    }
    od
}

/* A reconcile run: it raises the item's fence, asks under that fence, and its answer lands under that fence or nowhere. */
proctype Reconciler() {
    mtype answer;
    byte fence;
    bool late;
    bit at;
end:
    do
    :: atomic { !suspended && fence == 0 && row.state == unknown && can_be_asked && (!row.asked || spare > 0) ->
        spare = spare - row.asked;
        move(unknown, reconcile, unknown);
        if
        :: rule(RUN_RAISES_FENCE) -> raise_fence()
        :: else
        fi;
        row.asked = true; row.closed = false; fence = row.fence; at = system
    }
    :: atomic { fence != 0 && answer == 0 -> late = settled; look(fence, at) }
    :: atomic { !suspended && fence != 0 && answer != 0 ->
        if
        :: row.state == unknown && row.fence == fence && answer == found -> move(unknown, reconcile, succeeded); raise_fence()
        :: row.state == unknown && row.fence == fence && answer == declined && !(fence_lost && rule(FAIL_OF_THIS_TIMELINE)) ->
            move(unknown, reconcile, failed_terminal); raise_fence()
        :: row.state == unknown && row.fence == fence && answer == absent ->
            row.denied = true; row.denied_late = late;
            row.denied_by = (at == system || !rule(ANSWER_OF_THIS_SYSTEM) -> the_system : nobody)
        :: else
        fi;
        fence = 0; answer = 0; late = false; at = 0
    }
    :: atomic { fence != 0 && answer == 0 -> fence = 0; at = 0 }       /* its process dies */
    od
}

/* An API ends what is pending, for good. It forgets a key at a moment when no call is under way. */
proctype Provider() {
    byte decision;
end:
    do
    :: atomic { under_way ->
        do :: (under_way >> decision) & 1 -> break :: else -> decision++ od;          /* the oldest first */
        under_way = under_way & ~(1 << decision);
        if
        :: act(decision); one_paid = true
        :: one_declined = true
        fi;
        decision = 0
    }
    :: atomic { key_known[0] && !undeclared && settled -> key_known[0] = false; window_over = true }
    od
}

#define was_sent (!suspended && (row.state == queued || row.state == claimed || row.state == unknown) && acted_before)

/* `settle`. A webhook that is kept until a worker notes its reference is a late one. One for an item that has ended changes nothing. */
proctype Webhook() {
end:
    do
    :: atomic { was_sent && one_paid ->
        if
        :: row.state == queued -> move(queued, webhook, succeeded)
        :: row.state == claimed -> move(claimed, webhook, succeeded)
        :: row.state == unknown -> move(unknown, webhook, succeeded)
        fi;
        let_go(0); raise_fence()
    }
    :: atomic { was_sent && one_declined && one_operation ->
        if
        :: row.state == queued -> move(queued, webhook, failed_terminal)
        :: row.state == claimed -> move(claimed, webhook, failed_terminal)
        :: row.state == unknown -> move(unknown, webhook, failed_terminal)
        :: row.state != queued && row.spent <= ceiling && !rule(WEBHOOK_ONLY_ENDS) -> row.state = queued
        fi;
        let_go(0); raise_fence();
        row.cleared = row.state == queued
    }
    od
}

#define never_begun (!(row.ever_begun && rule(CANCEL_NEVER_BEGUN)) && !row.foreign && (may_repeat || !(enqueue_lost && rule(DOUBT_CANCELLED))))   /* cancel_refusal */

/* `cancel`. A call that comes too late changes nothing. */
proctype Application() {
end:
    do
    :: atomic { !suspended && row.state == queued && never_begun -> row.first_run_waits = false; move(queued, cancel, failed_terminal); raise_fence() }
    :: atomic { !suspended && row.state == quarantined && never_begun -> move(quarantined, cancel, failed_terminal); raise_fence() }
    od
}

#define machine_knows (can_be_asked && !held_by_others && (drops_repeats(system) || !rule(DENIAL_NEEDS_DECLARATION)))

/* What becomes of an item that a person ends without success. */
#define ended_queued (may_still_land && rule(DOUBT_WHAT_WAITS))
#define input_may_have_acted (!may_repeat && ((row.ever_begun || row.foreign) && (target == C || !row.stamps) || fence_lost))

#define ended_quarantined (input_may_have_acted && rule(DOUBT_QUARANTINED))
#define two_have_to (input_may_have_acted && rule(TWO_REPLACE))

/* A new operation acts in place of this one. `two_agree`: on its effect coming as a second one. */
inline replace_it(two_agree) {
    decisions = decisions + (two_agree -> 1 : 0);
    row.replaced = 1 + (two_agree -> decisions : row.decision);
    never(SECOND_EFFECT, (effects >> (row.replaced - 1)) & 1 && !person_erred)
}

#define ended_claimed (!may_repeat && (row.begun && rule(CANCEL_HEEDS_STAMP) || started_unstamped && rule(CANCEL_HEEDS_START_OF_D) || \
                                       !row.begun && may_still_land && rule(CANCEL_HEEDS_EARLIER)))                 /* ended_to */
#define stays_final (row.replaced && rule(REPLACED_STAYS_FINAL) || row.closed && rule(CLOSED_STAYS_FINAL) || \
                     !may_repeat && may_still_land && rule(DOUBT_FAILED) || \
                     deleted || expiring && rule(REFUSE_AHEAD_OF_DELETION))                                         /* failure_refusal */
#define redrive_may_be_lost (row.ran_out && !may_repeat && rule(TWO_REPLACE_FAILED) && \
                             (rule(DOUBT_OUTLASTS_CLOSING) -> row.ran_out_on != timeline : may_still_land))         /* takes_two */

/* Everybody who decides by page, and the schedule where it redrives as they do. A person may err, two persons do not. */
proctype People() {
    bool by_word;
end:
    do
    :: atomic { !suspended && row.state == claimed && spare > 0 -> spare--;
        bool keeps = row.cleared && (row.stamps && !row.begun || !rule(BEGIN_ENDS_CLEARANCE)) && !(fence_lost && rule(CLEARANCE_ENDS_AT_REVOKE));
        if
        :: target == A || !row.begun && row.stamps && (target != D || row.waiting) -> move(claimed, revoke, queued); let_go(1); row.cleared = keeps
        :: else -> move(claimed, revoke, unknown); let_go(0)
        fi;
        keeps = false;
        raise_fence()
    }
    :: atomic { !suspended && row.state == unknown && !row.closed && (settled || frozen) && (row.asked || !can_be_asked) ->
        if
        :: effects != 0 || !(row.denied && (rule(DENIAL_STANDS) || row.denied_by == the_system)) ->
            never(DENIAL_OVERTURNED, effects == 0 && row.denied);
            move(unknown, verdict, succeeded); raise_fence()
        :: row.denied_by == nobody && !(row.denied && effects != 0) ->
            move(unknown, verdict, unknown); raise_fence();
            person_erred = person_erred || effects != 0 || under_way != 0 || !settled; overtaken = false;
            row.denied_by = a_person; row.denied_late = true
        :: move(unknown, verdict, unknown); raise_fence(); row.closed = true
        fi
    }
    :: atomic { !suspended && row.state == unknown && fresh && row.spent < ceiling && !row.replaced ->
        by_word = row.denied_by == a_person;
        if
        :: row.stopped = false                                                        /* a person */
        :: !by_word && !(row.abandoned && rule(SCHEDULE_HEEDS_CANCEL))                /* the schedule */
        fi;
        move(unknown, redrive, queued); row.abandoned = false;
        row.cleared = !by_word || !machine_knows;
        decisions = decisions + (by_word && row.cleared);
        row.decision = (by_word && row.cleared -> decisions : row.decision);
        row.left = (row.left > 0 -> row.left : 1);
        row.closed = false; row.is_pending = false; row.redriven = api;
        by_word = false;
        if
        :: rule(RUN_RAISES_FENCE) -> raise_fence()
        :: else -> row.spent = 0; row.left = max_attempts
        fi
    }
    :: atomic { !suspended && row.state == unknown && fresh && (target != C || row.denied_late) ->
        never(REPORT_IGNORED, overtaken && row.denied_by == a_person);
        move(unknown, abandon, failed_terminal); raise_fence()
    }
    :: atomic { !suspended && row.state == queued && !row.first_run_waits && spare > 0 -> spare--;
        row.cleared = row.cleared && !fence_lost;
        if
        :: ended_queued -> move(queued, abandon, unknown)
        :: else -> move(queued, abandon, failed_terminal)
        fi;
        row.asked = false; raise_fence()
    }
    :: atomic { !suspended && row.state == claimed && cancels ->
        if
        :: ended_claimed -> move(claimed, abandon, unknown)
        :: else -> move(claimed, abandon, failed_terminal)
        fi;
        let_go(0); row.cleared = false; row.abandoned = true; row.stopped = true;
        if
        :: rule(CANCEL_RAISES_FENCE) -> raise_fence()
        :: else
        fi
    }
    :: atomic { !suspended && row.ran_out && !stays_final && row.spent < ceiling ->
        move(failed_terminal, redrive, queued); raise_fence();
        row.ran_out = false; row.ran_out_on = 0; row.cleared = false; row.closed = false; row.left = 1
    }
    :: atomic { !suspended && row.ran_out && !row.closed && !row.replaced ->
        move(failed_terminal, abandon, failed_terminal); raise_fence(); row.closed = true; row.stopped = true
    }
    :: atomic { !suspended && row.state == queued && row.first_run_waits ->
        row.first_run_waits = false;
        if
        :: move(queued, approve, queued)
        :: may_still_land -> move(queued, reject, unknown)
        :: !may_still_land -> move(queued, reject, failed_terminal)
        fi;
        raise_fence()
    }
    :: atomic { !suspended && row.state == quarantined ->
        if
        :: spare > 0 && row.spent - row.stamps < ceiling -> spare--; move(quarantined, approve, queued); let_go(row.stamps)
        :: input_may_have_acted && effects != 0 && !can_be_asked -> move(quarantined, verdict, succeeded)
        :: ended_quarantined -> move(quarantined, reject, unknown)
        :: !ended_quarantined -> move(quarantined, reject, failed_terminal)
        :: ended_quarantined -> move(quarantined, replace, unknown); replace_it(two_have_to)
        :: !ended_quarantined -> move(quarantined, replace, failed_terminal); replace_it(two_have_to)
        fi;
        raise_fence()
    }
    :: atomic { !suspended && row.state == failed_terminal && !row.replaced ->
        move(failed_terminal, replace, failed_terminal);
        if
        :: redrive_may_be_lost -> replace_it(true)
        :: else -> replace_it(false)
        fi;
        raise_fence()
    }
    od
}

/* The keeper deletes a payload that it has found due, without a lock on the item. The first step is the start of the last hour of its
   period, or the request for an erasure. */
proctype Retention() {
end_kept:
    atomic { row.ran_out -> expiring = true }
end_not_due:
    row.state == failed_terminal;
    atomic { deleted = true; never(PAYLOAD_LOST, row.state != failed_terminal && row.state != succeeded) }
}

inline copy(to, other) {
    to.state = other.state; to.fence = other.fence; to.left = other.left; to.spent = other.spent;
    to.first_run_waits = other.first_run_waits; to.waiting = other.waiting; to.beside = other.beside;
    to.rescued = other.rescued;
    to.stamps = other.stamps; to.begun = other.begun; to.ever_begun = other.ever_begun; to.begun_at = other.begun_at; to.foreign = other.foreign; to.cleared = other.cleared;
    to.is_pending = other.is_pending; to.redriven = other.redriven;
    to.asked = other.asked; to.denied_by = other.denied_by; to.denied_late = other.denied_late; to.denied = other.denied;
    to.ran_out = other.ran_out; to.ran_out_on = other.ran_out_on; to.abandoned = other.abandoned; to.stopped = other.stopped;
    to.closed = other.closed; to.replaced = other.replaced; to.decision = other.decision
}

inline go_back() {
    failure_outdated = standby.ran_out && row.fence != standby.fence && !may_repeat;
    substitute_lost = failure_outdated && row.replaced;
    copy(row, standby)
}

/* A standby stops following at some moment; later it takes over, without what was committed since. */
proctype Failover() {
end:
    atomic { failover == 1 || row.ran_out -> copy(standby, row) }
    atomic {
        go_back(); timeline = 1; printf("%d takes over\n", _pid);
        effects = (row.state == succeeded -> effects : effects & ~written)
    }
}

/* A backup is taken at some moment, also before the enqueue. Later it takes the place of the database, on the same timeline.
   The mark outside is ahead of it. Then a person runs `fencewatch restored`. */
proctype Restore() {
    atomic {
        copy(standby, row);
        if
        :: row.fence == 0 -> resent = true                    /* a new row is like the first one */
        :: true
        fi
    }
    atomic {
        go_back(); suspended = rule(MARK_SUSPENDS); printf("%d restores\n", _pid);
        effects = (row.state == succeeded -> effects : effects & ~written)
    }
    if
    :: atomic { suspended -> suspended = false; timeline = rule(EPOCH_RAISES_TIMELINE); printf("%d starts an epoch\n", _pid) }
    :: !suspended
    fi
}

/* `put_job_type`: from then on, only the definition of before could tell that a handler may have acted without a stamp. */
inline move_to(other) {
    printf("%d moves the job type\n", _pid);
    if
    :: target == D && row.state == claimed && !row.begun -> row.begun = true; row.ever_begun = true; row.begun_at = system; row.waiting = false
    :: else
    fi;
    system = other; moved = true;
    if
    :: rule(ANSWER_OF_THIS_SYSTEM) ->
        row.denied_by = (row.denied_by == the_system -> nobody : row.denied_by);
        row.cleared = row.cleared && row.state == claimed && row.begun && !rule(BEGIN_ENDS_CLEARANCE)
    :: else
    fi
}

/* The job type moves to another target, and perhaps back. What the old system answered counts for nothing from then on. */
proctype Owner() {
    atomic { move_to(1) }
    if
    :: moves_back -> atomic { move_to(0) }
    :: !moves_back
    fi
}

/* When nobody can take a step any more, the item has ended. */
proctype End() {
    timeout -> never(ITEM_STUCK, !(row.state == succeeded || row.state == failed_terminal || row.state == unknown && row.closed))
}

c_decl { \#include <stdio.h> }

init {
    atomic {
        acts_at[0] = TARGET; acts_at[1] = MOVES_TO;
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu",
                              &now.acts_at[0], &now.acts_at[1], &now.moves_back, &now.failover, &now.restore, &now.frozen,
                              &now.old_worker, &now.first_run, &now.api, &now.no_look_up, &now.undeclared, &now.webhooks,
                              &now.cancels, &now.redrives, &now.retention, &now.max_attempts, &now.ceiling, &now.spare, &now.left_out, &now.find);
        };
        row.state = queued; row.left = at_most(target); row.denied_by = nobody; row.first_run_waits = first_run;
        run Worker(0); run Worker(1); run Keeper(); run People(); run Application(); run End();
        if :: target == B || target == C || acts_at[1] == B || acts_at[1] == C -> run Reconciler() :: else fi;
        if :: api -> run Provider() :: else fi;
        if :: webhooks -> run Webhook() :: else fi;
        if :: retention -> run Retention() :: else fi;
        if :: failover -> run Failover() :: else fi;
        if :: restore -> run Restore() :: else fi;
        if :: acts_at[1] != 0 -> run Owner() :: else fi;
        if :: old_worker -> run OldWorker(2) :: else fi
    }
}
