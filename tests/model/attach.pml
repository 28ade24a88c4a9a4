/*
 * One row of a team's table ("theirs"), and its mirror and audit log in Fencewatch's database ("ours"), as `fencewatch attach` keeps
 * them. Spin tries every order of the steps. Between two steps anybody may pause for any length of time.
 *
 * docs/internals/model.md lists the steps of an action, whose numbers the comments here repeat.
 *
 *   spin -a -DLEFT_OUT=INTENT_FIRST attach.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *   spin -t -p -DLEFT_OUT=INTENT_FIRST attach.pml        prints the steps to the fault
 *
 *   ACTIONS      how many actions there are, 1 or 2; they may overlap
 *   KEEPERS      how many keepers recover intents, 1 or 2
 *   READINGS     how many readings there are; two may overlap
 *   MOVES        how often the team's workers and its own UPDATEs change the row
 *   FAULTS       how often an action dies or loses a connection
 *   CRASH=1      their server crashes and restarts at some moment
 *   FAILOVER=1   a standby or a backup that may lack the last commits takes its place at some moment
 *   UPDATED_AT=1 each write, also ours, leaves a time in the row that no other write leaves
 *   LEFT_OUT     the one rule that this run does without
 *   FIND         the one fault that this run looks for
 */

/* The rules. Each is left out once, to see what it is there for. */
#define INTENT                  1   /* an action commits an intent */
#define INTENT_FIRST            2   /* and does so before it commits theirs */
#define THEIRS_FIRST            3   /* it commits ours only after theirs */
#define INTENT_BLOCKS           4   /* an open intent keeps other actions and readings from its item */
#define READING_HEEDS_INTENT    5   /* keeping only actions from it is not enough */
#define VERSION_IN_CONDITION    6   /* their row must have the mirror's version, not only its state and fence */
#define FORM_NAMES_VERSION      7   /* a verdict is refused unless the mirror has the version that its author saw */
#define READING_IS_NEWER        8   /* a reading writes only if it began after the mirror's written_at */
#define WRITTEN_AFTER_COMMIT    9   /* an action takes its written_at after it has committed theirs */
#define READING_VOIDS          10   /* a reading that finds another version voids the verdict */
#define RECOVERY_LOCKS         11   /* recovery takes the lock of the mirror row */
#define RECOVERY_OF_ITS_INTENT 12   /* and stops unless it deletes the very intent that it has read */
#define RECOVERY_SETS_TIME     13   /* it sets written_at, as an action does */
#define STATUS_OF_THIS_SERVER  14   /* pg_xact_status says nothing once the server's identity has changed */
#define STATUS_OF_THIS_RUN     15   /* after a restart, "committed" may be said of another transaction with the same xid */
#define PROOF_NEEDS_TIME       16   /* the row's version then proves the commit only if it holds the time of our write */
#define CHECK_IDENTITY         17   /* an action checks the server's identity while it holds their row's lock */
#define EPOCH_UNDER_LOCK       18   /* and that nobody else has noticed another server since the action was allowed */
#define EPOCH_IN_VERDICT       19   /* a verdict counts only in the epoch in which its author looked */
#define MARK_IS_DURABLE        20   /* no position that a crash can take back, such as the next xid, is a sign of a restore */
#define LOCK_TIMEOUT           21   /* an action gives up waiting for their row */
#define THEIR_IDLE_TIMEOUT     22   /* their server ends the transaction of a process that is gone */
#define OUR_IDLE_TIMEOUT       23   /* and so does ours */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define NO_ENTRY                1   /* their row was changed, and the log never says so */
#define TWO_ENTRIES             2
#define FALSE_APPLIED           3
#define FALSE_NOT_APPLIED       4   /* also of a commit that a failover has lost: a worker may have seen it */
#define SENT_TWICE              5   /* two redrives on one verdict */
#define STALE_VERDICT           6   /* a redrive on a verdict from before a move of the row or a failover */
#define MIRROR_GOES_BACK        7
#define FALSE_SUSPENSION        8
#define STUCK                   9   /* nobody can take a step, and an action has not ended or an intent is open */
#define never(wrong, happened) assert(!((happened) && (find == 0 || find == wrong)))

/* The settings of a run. Each may be given to spin by -D; the checker takes all of them anew from the variable MODEL. */
#ifndef ACTIONS
#define ACTIONS 2
#endif
#ifndef KEEPERS
#define KEEPERS 1
#endif
#ifndef READINGS
#define READINGS 1
#endif
#ifndef MOVES
#define MOVES 0
#endif
#ifndef FAULTS
#define FAULTS 1
#endif
#ifndef CRASH
#define CRASH 0
#endif
#ifndef FAILOVER
#define FAILOVER 0
#endif
#ifndef UPDATED_AT
#define UPDATED_AT 0
#endif
#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte actions = ACTIONS, keepers = KEEPERS, readings = READINGS, moves = MOVES, faults = FAULTS;
byte crash = CRASH, failover = FAILOVER, updated_at = UPDATED_AT, left_out = LEFT_OUT, find = FIND;

mtype = { queued, claimed, succeeded, unknown };                    /* states */
mtype = { running, committed, aborted, reusable };                  /* of an xid; a reusable one may be given out again */
mtype = { applied, not_applied, undecidable };                      /* entries */
mtype = { looked, allowed, updated, intended, sent, ended };        /* how far an action is */

typedef Row {
    mtype state;
    byte fence;
    byte rest;                     /* attempts and payload hash */
    byte age;                      /* how many writes led to it; only the properties know that, unless there is an updated_at */
    byte writer;                   /* 1 + the action that wrote it, where updated_at tells two writes of one age apart */
};
#define same_fence(x, y) (x.state == y.state && x.fence == y.fence)
#define same_version(x, y) (same_fence(x, y) && x.rest == y.rest && (!updated_at || x.age == y.age && x.writer == y.writer))
inline copy(to, from) { to.state = from.state; to.fence = from.fence; to.rest = from.rest; to.age = from.age; to.writer = from.writer }
inline forget(x) { x.state = 0; x.fence = 0; x.rest = 0; x.age = 0; x.writer = 0 }

typedef Action {
    mtype step;
    bool redrives;                 /* otherwise it enters the verdict "did not happen" */
    bool dead;
    bool retried;
    bool locked;                   /* it has taken their row's lock, and may not know that it has lost it */
    Row image;                     /* what the user saw; from step 2 the mirror's row; from step 4 the after-image */
    bit epoch;                     /* in which the user looked; of a redrive, in which it was allowed */
    byte about;                    /* the age of the row that its verdict is true of; for the properties */
    bit about_epoch;               /* and the epoch */
    bit server;
    byte server_run;
    bool intent;                   /* its intent is open */
    mtype xid;                     /* what their server knows of its transaction */
    bool changed_theirs;           /* it has committed, whatever was lost later; for the properties */
    mtype entry;
};
Action action[2];
#define me action[a]

/* Theirs. A lock is 1 + the action whose transaction holds it; a transaction that ends loses it. */
Row row, standby;
byte row_lock;
bit identity;                      /* system id and timeline */
byte this_run;
bool lagging;                      /* the standby receives nothing any more */
bool xid_went_back;

/* Ours. */
Row mirror;
byte mirror_lock;
bool verdict;                      /* "did not happen", not voided */
byte verdict_fence, verdict_about;
bit verdict_epoch;
bit known;                         /* the epoch: it counts the changes of identity that were noticed */
bool suspended;
bool newer[2];                     /* in place of a clock: this reading began after the mirror's written_at */
byte redrives;                     /* committed since the last verdict; for the properties */

#define open_intent (action[0].intent || action[1].intent)
#define blocked (open_intent && rule(INTENT_BLOCKS))
#define verdict_counts (verdict && verdict_fence == mirror.fence && (verdict_epoch == known || !rule(EPOCH_IN_VERDICT)))

inline void_verdict() { verdict = false; verdict_fence = 0; verdict_about = 0; verdict_epoch = 0 }
inline set_written_at() { newer[0] = false; newer[1] = false }
inline suspend() { never(FALSE_SUSPENSION, identity == 0); suspended = true; void_verdict() }
/* This does not wait for the lock of any mirror row. */
inline notice() { known = identity; suspend() }

inline write_mirror(from) {
    never(MIRROR_GOES_BACK, identity == 0 && from.age < mirror.age);
    copy(mirror, from)
}

inline write_entry(a, what) {
    never(TWO_ENTRIES, me.entry != 0);
    never(FALSE_APPLIED, what == applied && !me.changed_theirs);
    never(FALSE_NOT_APPLIED, what == not_applied && me.changed_theirs);
    me.entry = what
}

inline take_after_image(a) {
    write_mirror(me.image);
    if
    :: me.redrives -> void_verdict()
    :: else -> verdict = true; verdict_fence = me.image.fence; verdict_about = me.about; verdict_epoch = me.epoch
    fi
}

inline end_ours(a) { if :: mirror_lock == a + 1 -> mirror_lock = 0 :: else fi }
inline end_theirs(a) {
    if :: row_lock == a + 1 -> row_lock = 0 :: else fi;
    if :: me.xid == running -> me.xid = aborted :: else fi
}

/* Forgetting what nobody will read again keeps the number of states small. */
inline tidy(a) {
    if
    :: me.step == ended && !me.intent ->
        forget(me.image); me.redrives = false; me.retried = false; me.locked = false;
        me.epoch = 0; me.about = 0; me.about_epoch = 0; me.server = 0; me.server_run = 0; me.xid = 0
    :: else
    fi
}
inline finish(a) { end_ours(a); end_theirs(a); me.step = ended; tidy(a) }

inline commit_ours(a) {
    me.intent = false;
    write_entry(a, applied);
    take_after_image(a);
    if :: rule(WRITTEN_AFTER_COMMIT) -> set_written_at() :: else fi;
    mirror_lock = 0
}

inline commit_theirs(a) {
    never(FALSE_NOT_APPLIED, me.entry == not_applied);
    if
    :: me.redrives ->
        never(SENT_TWICE, redrives > 0);
        never(STALE_VERDICT, me.about != row.age || me.about_epoch != identity);
        redrives++
    :: else -> redrives = 0
    fi;
    copy(row, me.image); row_lock = 0; me.xid = committed; me.changed_theirs = true
}

/* The readings of steps 1 and 3 are those of Sync, which may come at these moments as at any other. */
proctype Act(byte a) {
end:
    do
    :: atomic { me.step == 0 && (a == 0 || action[0].step != 0) && mirror.state == unknown ->
        if :: me.redrives = true :: skip fi;
        copy(me.image, mirror); me.epoch = known; me.about = mirror.age + 1; me.step = looked }

    /* 1 */
    :: d_step { me.step == looked && !me.locked && row_lock == 0 -> row_lock = a + 1; me.locked = true }

    /* 2 */
    :: d_step { me.step == looked && mirror_lock == 0 ->
        if
        :: suspended || blocked || !same_fence(me.image, mirror) || me.redrives && !verdict_counts ||
           !me.redrives && !same_version(me.image, mirror) && rule(FORM_NAMES_VERSION) -> finish(a)
        :: else ->
            mirror_lock = a + 1; copy(me.image, mirror); me.step = allowed;
            if :: me.redrives -> me.epoch = known; me.about = verdict_about; me.about_epoch = verdict_epoch :: else fi;
            if :: !rule(WRITTEN_AFTER_COMMIT) -> set_written_at() :: else fi
        fi }

    /* 3 and 4: nobody can change their row between the two */
    :: d_step { me.step == allowed && !me.locked && row_lock != 0 && rule(LOCK_TIMEOUT) -> finish(a) }
    :: d_step { me.step == allowed && me.locked && row_lock != a + 1 -> finish(a) }
    :: d_step { me.step == allowed && row_lock == (me.locked -> a + 1 : 0) ->
        row_lock = a + 1; me.locked = true;
        if
        :: identity != known && rule(CHECK_IDENTITY) -> notice(); finish(a)
        :: me.epoch != known && rule(EPOCH_UNDER_LOCK) -> finish(a)
        :: else ->
            if
            :: same_version(row, me.image) || same_fence(row, me.image) && !rule(VERSION_IN_CONDITION) ->
                copy(me.image, row);
                me.image.state = (me.redrives -> queued : unknown); me.image.fence++; me.image.age++;
                me.image.writer = (updated_at -> a + 1 : 0);
                me.xid = running; me.server = identity; me.server_run = this_run; me.retried = false; me.step = updated
            :: else ->
                if :: me.retried -> finish(a) :: else -> end_ours(a); me.retried = true; me.step = looked fi
            fi
        fi }

    /* 5: on its own connection, so it succeeds whatever has become of the other two */
    :: d_step { me.step == updated ->
        if
        :: blocked -> finish(a)
        :: else -> me.intent = rule(INTENT) && rule(INTENT_FIRST); me.step = intended
        fi }
    :: d_step { me.step == intended && !rule(THEIRS_FIRST) && mirror_lock == a + 1 -> commit_ours(a) }

    /* 6: a commit whose answer is lost is one after which the process dies */
    :: d_step { me.step == intended && (rule(THEIRS_FIRST) || mirror_lock != a + 1) ->
        if :: row_lock == a + 1 -> commit_theirs(a); me.step = sent :: else -> finish(a) fi }
    :: d_step { me.step == sent && !rule(INTENT_FIRST) && !me.intent && me.entry == 0 -> me.intent = true }

    /* 7 */
    :: d_step { me.step == sent && (rule(INTENT_FIRST) || me.intent || me.entry != 0) ->
        if :: mirror_lock == a + 1 -> commit_ours(a) :: else fi;
        finish(a) }

    /* The process does not notice a cut until it uses that connection. One that dies keeps its locks until the timeouts. */
    :: d_step { faults > 0 && me.step != ended && mirror_lock == a + 1 -> faults--; end_ours(a) }
    :: d_step { faults > 0 && me.step != ended && row_lock == a + 1 -> faults--; end_theirs(a) }
    :: d_step { faults > 0 && me.step != 0 && me.step != ended -> faults--; me.step = ended; tidy(a) }
    :: d_step { me.step == ended && mirror_lock == a + 1 && rule(OUR_IDLE_TIMEOUT) -> end_ours(a) }
    :: d_step { me.step == ended && row_lock == a + 1 && rule(THEIR_IDLE_TIMEOUT) -> end_theirs(a) }
    od
}

/* A reading notes the clock and reads in one step: if it noted the clock earlier, it would only be refused more often. */
proctype Sync(byte s) {
    Row read;
end:
    do
    :: d_step { read.state == 0 && readings > 0 && (s == 0 || newer[0]) -> readings--; copy(read, row); newer[s] = true }
    :: d_step { read.state != 0 ->
        if
        :: mirror_lock == 0 && !(blocked && rule(READING_HEEDS_INTENT)) && (newer[s] || !rule(READING_IS_NEWER)) ->
            if :: read.fence < mirror.fence -> suspend() :: else fi;
            if :: !same_version(read, mirror) && rule(READING_VOIDS) -> void_verdict() :: else fi;
            write_mirror(read); set_written_at()
        :: else
        fi;
        forget(read); newer[s] = false }
    od
}

/* A keeper that finds the transaction in progress or the mirror row locked comes back later: here it waits. */
proctype Keeper() {
    byte a;
    mtype status, answer;
end:
    do
    :: atomic { answer == 0 && (action[0].intent && action[0].xid != running || action[1].intent && action[1].xid != running) ->
        if
        :: action[0].intent && action[0].xid != running -> a = 0
        :: action[1].intent && action[1].xid != running -> a = 1
        fi;
        if
        :: me.xid == reusable -> status = committed
        :: me.xid == reusable -> status = aborted
        :: me.xid != reusable -> status = me.xid
        :: skip                    /* too old to be known, or in the future */
        fi;
        if
        :: status == 0 || me.server != identity && rule(STATUS_OF_THIS_SERVER) -> answer = undecidable
        :: else ->
            if
            :: status == aborted -> answer = not_applied
            :: status == committed ->
                if
                :: me.server_run == this_run || me.server != identity || !rule(STATUS_OF_THIS_RUN) ||
                   same_version(row, me.image) && (updated_at || !rule(PROOF_NEEDS_TIME)) -> answer = applied
                :: else -> answer = undecidable
                fi
            fi
        fi;
        status = 0 }
    :: d_step { answer != 0 && (mirror_lock == 0 || !rule(RECOVERY_LOCKS)) ->
        if :: !me.intent && open_intent && !rule(RECOVERY_OF_ITS_INTENT) -> a = 1 - a :: else fi;
        if
        :: me.intent ->
            me.intent = false;
            write_entry(a, answer);
            if :: answer == applied -> take_after_image(a) :: answer == undecidable -> void_verdict() :: else fi;
            if :: rule(RECOVERY_SETS_TIME) -> set_written_at() :: else fi;
            tidy(a)
        :: else
        fi;
        a = 0; answer = 0 }
    od
}

#define may_move (moves > 0 && row_lock == 0)
inline move(to, fences, others) {
    moves--; row.state = to; row.fence = row.fence + fences; row.rest = row.rest + others; row.age++; row.writer = 0
}

proctype Team() {
end:
    do
    :: d_step { may_move && row.state != succeeded -> move(claimed, 1, 1) }        /* a claim or a takeover */
    :: d_step { may_move && row.state == claimed -> move(unknown, 0, 0) }
    :: d_step { may_move && row.state == claimed -> move(succeeded, 0, 0) }
    :: d_step { may_move -> move(row.state, 0, 1) }                                /* their own UPDATE of the payload */
    :: d_step { may_move && row.state == unknown -> move(queued, 0, 0) }           /* or of the state */
    od
}

inline lose_xid(a) {
    if
    :: me.xid == running -> me.xid = reusable; xid_went_back = !rule(MARK_IS_DURABLE)
    :: me.xid == committed && me.image.age > row.age -> me.xid = reusable
    :: else
    fi
}
inline restart() { this_run++; row_lock = 0; lose_xid(0); lose_xid(1) }

proctype Events() {
end:
    do
    :: d_step { crash -> crash = 0; restart() }
    :: d_step { failover && !lagging -> copy(standby, row); lagging = true }
    :: d_step { failover && lagging -> failover = 0; lagging = false; copy(row, standby); forget(standby); identity = 1; restart() }
    :: d_step { identity != known -> notice() }                                    /* by a sync, or by an action in step 1 */
    :: d_step { xid_went_back -> xid_went_back = false; suspend() }
    :: d_step { suspended -> suspended = false }                                   /* a person resumes */
    :: d_step { faults > 0 && row_lock != 0 && mirror_lock != 0 && row_lock != mirror_lock ->
        faults = 0 }                                                               /* no fault has to come and end a deadlock */
    od
}

#define under_way(a) (action[a].step != 0 && action[a].step != ended)
#define unlogged(a) (action[a].changed_theirs && action[a].entry == 0)

/* No run goes on for ever, so what has to hold in the end is checked where nobody can take a step. */
init {
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu",
                              &now.actions, &now.keepers, &now.readings, &now.moves, &now.faults,
                              &now.crash, &now.failover, &now.updated_at, &now.left_out, &now.find);
        };
        row.state = unknown; copy(mirror, row); verdict = true;
        run Act(0); run Sync(0); run Sync(1); run Keeper(); run Team(); run Events();
        if :: actions > 1 -> run Act(1) :: else fi;
        if :: keepers > 1 -> run Keeper() :: else fi
    };
    timeout ->
    never(STUCK, open_intent || under_way(0) || under_way(1));
    never(NO_ENTRY, unlogged(0) || unlogged(1))
}
