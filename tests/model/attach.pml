/*
 * One row of a team's table ("theirs"), and its mirror and audit log in Fencewatch's database ("ours"), as `fencewatch attach` keeps
 * them. Spin tries every order of the steps. Between two steps anybody may pause for any length of time.
 *
 * docs/internals/mirror.md lists the steps of an action, whose numbers the comments here repeat.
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
 *   LEFT_OUT     the one rule that this run does without
 *   FIND         the one fault that this run looks for
 *
 * An xid is the id of a transaction in theirs. A crash keeps what was committed, but the xids of open transactions can be reused.
 * Each action makes its own reading in step 1, beside READINGS, and returns to that step at most once. It may not notice a cut connection.
 * A keeper reads the identity, the xid's status and the row from one server. A redrive ignores its form's revision, since one in a batch
 * has no form. The table has no `updated_at`, which would only tell more versions apart. The code also limits its waits for locks. The
 * model needs no such rule, because no action waits for their row while it holds the mirror row.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define INTENT                   1  /* an action commits an intent */
#define INTENT_FIRST             2  /* and does so before it commits theirs */
#define INTENT_OF_LIVE_ACTION    3  /* and only while its own transaction in ours is in progress */
#define THEIRS_FIRST             4  /* it commits ours only after theirs */
#define INTENT_BLOCKS            5  /* an open intent keeps other actions and readings from its item */
#define READING_HEEDS_INTENT     6  /* keeping only actions from it is not enough */
#define SAME_VERSION             7  /* the locked row must have the version on which the action ran, not only its state and fence */
#define REVISION_COUNTS_MOVES    8  /* a form is refused once the mirror has taken a move of the row */
#define REVISION_COUNTS_RESUMES  9  /* or a person has resumed */
#define REVISION_UNDER_LOCK     10  /* each run compares the revision while it holds the mirror row */
#define READING_IS_NEWER        11  /* a reading writes only if it began after the mirror's written_at */
#define CLOCK_UNDER_LOCK        12  /* an action's reading counts only if their row was still locked when it noted the clock */
#define WRITTEN_AFTER_COMMIT    13  /* an action takes its written_at after it has committed theirs */
#define READING_VOIDS           14  /* a reading that finds another version voids the verdict */
#define RECOVERY_LOCKS          15  /* recovery takes the lock of the mirror row */
#define RECOVERY_OF_ITS_INTENT  16  /* and stops unless it deletes the very intent that it has read */
#define RECOVERY_SETS_TIME      17  /* it sets written_at, as an action does */
#define STATUS_OF_THIS_SERVER   18  /* pg_xact_status says nothing once the server's identity has changed */
#define STATUS_OF_THIS_RUN      19  /* after a restart, "committed" may be said of another transaction with the same xid */
#define CHECK_IDENTITY          20  /* an action checks the identity of the server on which it has locked their row */
#define SUSPENSION_REFUSES      21  /* no action runs during a suspension */
#define VERDICT_AFTER_RESUME    22  /* a verdict counts only if it was made after the last resume */
#define THEIR_IDLE_TIMEOUT      23  /* their server ends the transaction of a process that is gone */
#define OUR_IDLE_TIMEOUT        24  /* and so does ours */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define NO_ENTRY                1   /* their row was changed, and the log never says so */
#define TWO_ENTRIES             2
#define FALSE_APPLIED           3
#define FALSE_NOT_APPLIED       4   /* also of a commit that a failover has lost: a worker may have seen it */
#define SENT_TWICE              5   /* two redrives on one verdict */
#define STALE_VERDICT           6   /* a redrive on a verdict from before a move of the row or a failover */
#define MIRROR_GOES_BACK        7
#define FALSE_SUSPENSION        8   /* for a fence that only seems to have gone back */
#define STUCK                   9   /* nobody can take a step, and an action has not ended or an intent is open */
#define NEEDLESS_SUSPENSION    10   /* after a crash that lost no commit; accepted, so only FIND looks for it */
#define never(wrong, happened) assert(!((happened) && (find == 0 && wrong != NEEDLESS_SUSPENSION || find == wrong)))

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
#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte actions = ACTIONS, keepers = KEEPERS, readings = READINGS, moves = MOVES, faults = FAULTS;
byte crash = CRASH, failover = FAILOVER, left_out = LEFT_OUT, find = FIND;

mtype = { queued, claimed, succeeded, unknown };                    /* states */
mtype = { running, committed, aborted, reusable };                  /* of an xid; a reusable one may be given out again */
mtype = { applied, not_applied, undecidable };                      /* entries */
mtype = { looked, asked, locked, checked, refreshed, updated, intended, sent, ended };     /* how far an action is */

/* The table has no updated_at, which would only tell more versions apart. */
typedef Row {
    mtype state;
    byte fence;
    byte rest;                     /* attempts and payload hash */
    byte age;                      /* how many writes led to it; for the properties */
};
#define same_fence(x, y) (x.state == y.state && x.fence == y.fence)
#define same_version(x, y) (same_fence(x, y) && x.rest == y.rest)
inline copy(to, from) { to.state = from.state; to.fence = from.fence; to.rest = from.rest; to.age = from.age }
inline forget(x) { x.state = 0; x.fence = 0; x.rest = 0; x.age = 0 }

typedef Action {
    mtype step;
    bool redrives;                 /* otherwise it enters the verdict "did not happen" */
    bool retried;
    Row image;                     /* the state and fence that the user saw; from step 3 the after-image */
    Row held;                      /* their row, as read under its lock */
    bool outdated;                 /* in place of a counter: the item no longer has the revision of its form */
    bool before_resume;            /* in place of a clock: its verdict is older than resumed_at */
    byte about;                    /* the age of the row that its verdict is true of; for the properties */
    bit about_server;              /* and the server */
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
bit identity;                      /* system id, timeline, database and table */
byte this_run;
bool lagging;                      /* the standby receives nothing any more */
bool xid_went_back;

/* Ours. */
Row mirror;
byte mirror_lock;
bool verdict;                      /* "did not happen", not voided */
byte verdict_fence, verdict_about;
bit verdict_server;
bool verdict_before_resume;
bit known;                         /* the identity that take_server has stored */
bool suspended;
bool newer[4];                     /* in place of a clock: this reading began after written_at; 2 and 3 are the actions' */
byte redrives;                     /* committed since the last verdict; for the properties */

#define open_intent (action[0].intent || action[1].intent)
#define blocked (open_intent && rule(INTENT_BLOCKS))
#define verdict_counts (verdict && verdict_fence == mirror.fence && !(verdict_before_resume && rule(VERDICT_AFTER_RESUME)))
#define before_run(a) (action[a].step == looked || action[a].step == asked || action[a].step == locked || \
                       action[a].step == checked || action[a].step == refreshed)

inline void_verdict() { verdict = false; verdict_fence = 0; verdict_about = 0; verdict_server = 0; verdict_before_resume = false }
inline set_written_at() { newer[0] = false; newer[1] = false; newer[2] = false; newer[3] = false }

/* A batch redrives without a form, so no redrive relies on the revision here. */
inline outdate(b) { action[b].outdated = before_run(b) && !action[b].redrives }
inline raise_revision(counts) { if :: counts -> outdate(0); outdate(1) :: else fi }

/* Neither of these waits for the lock of a mirror row, or sees a verdict that is not committed. */
inline suspend(wrong) {
    never(wrong, identity == 0);
    if :: !suspended -> suspended = true; void_verdict() :: else fi
}
inline antedate(b) { action[b].before_resume = action[b].xid != 0 && !action[b].redrives }
inline resume() { suspended = false; void_verdict(); antedate(0); antedate(1); raise_revision(rule(REVISION_COUNTS_RESUMES)) }

/* An answer of the former server that arrives late suspends again, but is not stored. */
inline take_server(seen) { if :: seen != known -> known = 1; suspend(FALSE_SUSPENSION) :: else fi }

inline write_mirror(from) {
    never(MIRROR_GOES_BACK, identity == 0 && from.age < mirror.age);
    copy(mirror, from)
}

/* take_known_row */
#define is_taken(from, n) (!same_version(from, mirror) && (newer[n] || !rule(READING_IS_NEWER)) && \
                           !(blocked && rule(READING_HEEDS_INTENT)))
inline take_row(from) {
    if :: from.fence < mirror.fence -> suspend(FALSE_SUSPENSION) :: else fi;
    if :: rule(READING_VOIDS) -> void_verdict() :: else fi;
    write_mirror(from); set_written_at(); raise_revision(rule(REVISION_COUNTS_MOVES))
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
    :: else ->
        verdict = true; verdict_fence = me.image.fence; verdict_before_resume = me.before_resume;
        verdict_about = me.about; verdict_server = me.about_server
    fi
}

inline end_ours(a) { if :: mirror_lock == a + 1 -> mirror_lock = 0 :: else fi }
inline end_theirs(a) {
    if :: row_lock == a + 1 -> row_lock = 0 :: else fi;
    if :: me.xid == running -> me.xid = aborted :: else fi
}

/* Forgetting what nobody will read again keeps the number of states small. */
inline forget_reading(a) { forget(me.held); newer[2 + a] = false }
inline tidy(a) {
    if
    :: me.step == ended && !me.intent ->
        forget(me.image); forget_reading(a); me.redrives = false; me.retried = false; me.outdated = false;
        me.before_resume = false; me.about = 0; me.about_server = 0; me.server = 0; me.server_run = 0; me.xid = 0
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
        never(STALE_VERDICT, me.about != row.age || me.about_server != identity);
        redrives++
    :: else -> redrives = 0
    fi;
    copy(row, me.image); row_lock = 0; me.xid = committed; me.changed_theirs = true
}

/* write_through. A first run that only finds the item is rolled back before step 1, and leaves nothing to model. */
proctype Act(byte a) {
end:
    do
    :: atomic { me.step == 0 && (a == 0 || action[0].step != 0) && mirror.state == unknown ->
        me.image.state = mirror.state; me.image.fence = mirror.fence;
        if :: me.redrives = true :: me.about = mirror.age + 1; me.about_server = known fi;
        me.step = (rule(REVISION_UNDER_LOCK) -> asked : looked) }

    /* 1: mirrored_key; their lock; the clock and take_server; take_read_rows, which waits for the mirror row */
    :: d_step { me.step == looked -> if :: me.outdated -> finish(a) :: else -> me.step = asked fi }
    :: d_step { me.step == asked && row_lock == 0 ->
        row_lock = a + 1; copy(me.held, row); me.server = identity; me.server_run = this_run; me.step = locked }
    :: d_step { me.step == locked ->
        if
        :: row_lock != a + 1 && rule(CLOCK_UNDER_LOCK) -> finish(a)
        :: else ->
            newer[2 + a] = true; me.step = checked;
            if :: rule(CHECK_IDENTITY) -> take_server(me.server) :: else fi
        fi }
    :: d_step { me.step == checked && mirror_lock == 0 ->
        me.step = refreshed;
        if
        :: is_taken(me.held, 2 + a) ->
            if :: same_fence(me.held, mirror) -> me.step = ended :: else fi;       /* changed_meanwhile */
            take_row(me.held)
        :: else
        fi;
        newer[2 + a] = false;
        if :: me.step == ended -> finish(a) :: else fi }

    /* 2 and 3: a run on another version is rolled back, and the action returns to step 1, here only once */
    :: d_step { me.step == refreshed && mirror_lock == 0 ->
        if
        :: suspended && rule(SUSPENSION_REFUSES) || blocked || !same_fence(me.image, mirror) ||
           me.redrives && !verdict_counts || me.outdated && rule(REVISION_UNDER_LOCK) -> finish(a)
        :: else ->
            if
            :: !same_fence(me.held, mirror) || !same_version(me.held, mirror) && rule(SAME_VERSION) ->
                if
                :: me.retried -> finish(a)
                :: else -> end_theirs(a); forget_reading(a); me.server = 0; me.server_run = 0; me.retried = true; me.step = asked
                fi
            :: else ->
                if
                :: row_lock != a + 1 -> finish(a)
                :: else ->
                    mirror_lock = a + 1; copy(me.image, me.held); forget_reading(a);
                    me.image.state = (me.redrives -> queued : unknown); me.image.fence++; me.image.age++;
                    if :: me.redrives -> me.about = verdict_about; me.about_server = verdict_server :: else fi;
                    if :: !rule(WRITTEN_AFTER_COMMIT) -> set_written_at() :: else fi;
                    me.xid = running; me.retried = false; me.outdated = false; me.step = updated
                fi
            fi
        fi }

    /* 4: on its own connection. open_intent inserts before it checks, so a rival's intent waits for it: one step. */
    :: d_step { me.step == updated ->
        if
        :: blocked || mirror_lock != a + 1 && rule(INTENT_OF_LIVE_ACTION) -> finish(a)
        :: else -> me.intent = rule(INTENT) && rule(INTENT_FIRST); me.step = intended
        fi }
    :: d_step { me.step == intended && !rule(THEIRS_FIRST) && mirror_lock == a + 1 -> commit_ours(a) }

    /* 5: a commit whose answer is lost is one after which the process dies */
    :: d_step { me.step == intended && (rule(THEIRS_FIRST) || mirror_lock != a + 1) ->
        if :: row_lock == a + 1 -> commit_theirs(a); me.step = sent :: else -> finish(a) fi }
    :: d_step { me.step == sent && !rule(INTENT_FIRST) && !me.intent && me.entry == 0 -> me.intent = true }

    /* 6 */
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
        if :: mirror_lock == 0 && is_taken(read, s) -> take_row(read) :: else fi;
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
                :: same_version(row, me.image) || !rule(STATUS_OF_THIS_RUN) ||
                   me.server_run == this_run && row.fence >= me.image.fence -> answer = applied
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
            if :: answer != not_applied && rule(RECOVERY_SETS_TIME) -> set_written_at() :: else fi;
            tidy(a)
        :: else
        fi;
        a = 0; answer = 0 }
    od
}

#define may_move (moves > 0 && row_lock == 0)
inline move(to, fences, others) {
    moves--; row.state = to; row.fence = row.fence + fences; row.rest = row.rest + others; row.age++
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
    :: me.xid == running -> me.xid = reusable
    :: me.xid == committed && me.image.age > row.age -> me.xid = reusable
    :: else
    fi
}
inline restart() { this_run++; row_lock = 0; lose_xid(0); lose_xid(1) }

proctype Events() {
end:
    do
    :: d_step { crash -> crash = 0; restart() }
    :: d_step { crash -> crash = 0; restart(); xid_went_back = true }              /* it takes back xids that never committed */
    :: d_step { failover && !lagging -> copy(standby, row); lagging = true }
    :: d_step { failover && lagging -> failover = 0; lagging = false; copy(row, standby); forget(standby); identity = 1; restart() }
    :: d_step { identity != known -> take_server(identity) }                       /* by a sync or a keeper */
    :: d_step { xid_went_back -> xid_went_back = false; suspend(NEEDLESS_SUSPENSION) }
    :: d_step { suspended -> resume() }                                            /* by a person */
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
            if (given) sscanf(given, "%hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu",
                              &now.actions, &now.keepers, &now.readings, &now.moves, &now.faults,
                              &now.crash, &now.failover, &now.left_out, &now.find);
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
