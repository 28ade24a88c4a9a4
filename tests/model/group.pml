/*
 * A batch of three rows in a team's table ("theirs"), which a keeper changes in groups. Their items and the audit log are in
 * Fencewatch's database ("ours"). A worker locks and changes the rows, and the table may refuse any row's update, or a trigger may
 * spoil it. Spin tries every order of the steps. docs/internals/mirror.md lists them, and the comments here repeat their numbers.
 *
 *   spin -a -DLEFT_OUT=RUNS_AGAIN group.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *
 * The keeper is killed, or loses either connection, up to twice. Recovery settles one row at a time. attach.pml has what concerns a
 * single row: scans, verdicts, crashes and failovers.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define INTENT_OF_EACH_ROW 1  /* the intent names every changed row, and not only the first */
#define CHECKS_EACH_ROW    2  /* each row is compared with the version that its item had */
#define UNDOES_SPOILED_ROW 3  /* a row that fails its check is rolled back */
#define RUNS_AGAIN         4  /* after a refusal, the actions run again without that row */
#define KEEPS_THE_OTHERS   5  /* and only that row is refused */
#define RETRIES_LOCKED     6  /* an item whose row was locked goes on waiting */
#define INTENT_BLOCKS      7  /* the batch waits until the last row of an open intent is settled */
#define SKIPS_LOCKED       8  /* a group does not wait for a locked row */
#define WAITS_BRIEFLY      9  /* an update gives up a wait before a worker would look for a deadlock */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define NO_ENTRY        1   /* their row was changed, and the log never says so */
#define FALSE_APPLIED   2
#define CHANGED_TWICE   3
#define STALE_WRITE     4   /* of a row that the worker has changed since the preview */
#define LEFT_UNDONE     5   /* the batch has ended without a row that nothing was wrong with */
#define WORKER_IS_VICTIM 6
#define never(wrong, happened) assert(!((happened) && (find == 0 || find == wrong)))

#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte left_out = LEFT_OUT, find = FIND, faults = 2;

#define ROWS 3
#define each(nth) for (nth : 0 .. ROWS - 1)
mtype = { takes, raises, spoils, needs_counter };                   /* what the table does with a row's update */
mtype = { waiting, done, changed, refused, locked };                /* results, and obstacles */
mtype = { idle, locking, acting, writing, written, intended, sent };
mtype = { nobody, keeper, worker };
mtype = { running, committed, aborted };

/* Theirs. The counter is a row of another table, which a trigger and the worker both update. */
mtype table[ROWS], row_lock[ROWS], counter_lock = nobody, xid;
bool moved[ROWS];                  /* by the worker, since the preview */
bool pending[ROWS];                /* our uncommitted update */
byte writes[ROWS];
bool theirs_open;

/* Ours. */
mtype result[ROWS];
byte applied[ROWS];                /* audit entries */
bool intent[ROWS];
bool ours_open;

/* The keeper's group. */
mtype step = idle, obstacle[ROWS];
bool chosen[ROWS], acted[ROWS];
byte at;                           /* the row that it locks or updates next */
byte worker_wants = ROWS;          /* the row for which the worker waits */
hidden byte nth;

#define any(array) (array[0] || array[1] || array[2])
#define is_waiting (result[0] == waiting || result[1] == waiting || result[2] == waiting)

inline end_theirs() {
    each(nth) { pending[nth] = false; if :: row_lock[nth] == keeper -> row_lock[nth] = nobody :: else fi };
    if :: counter_lock == keeper -> counter_lock = nobody :: else fi;
    if :: xid == running -> xid = aborted :: else fi;
    theirs_open = false
}
inline end_group() {
    end_theirs(); ours_open = false; step = idle; at = 0;
    each(nth) { chosen[nth] = false; acted[nth] = false; obstacle[nth] = 0 };
    if :: !any(intent) -> xid = 0 :: else fi
}
inline commit_ours() {
    each(nth) {
        if
        :: acted[nth] -> never(FALSE_APPLIED, writes[nth] == applied[nth]); applied[nth]++; result[nth] = done; intent[nth] = false
        :: chosen[nth] && !acted[nth] && obstacle[nth] == locked -> result[nth] = (rule(RETRIES_LOCKED) -> waiting : refused)
        :: chosen[nth] && !acted[nth] && obstacle[nth] != locked -> result[nth] = obstacle[nth]
        :: else
        fi
    }
}
inline refuse() {
    obstacle[at] = refused;
    if :: !rule(KEEPS_THE_OTHERS) -> each(nth) { obstacle[nth] = refused } :: else fi
}

#define needs_update (at < ROWS && acted[at] && !pending[at])
#define awaits_counter (step == writing && theirs_open && needs_update && table[at] == needs_counter && counter_lock == worker)
#define awaits_row (step == locking && at < ROWS && chosen[at] && row_lock[at] == worker)

proctype Batch() {
end:
    do
    :: d_step { step == idle && is_waiting && (!any(intent) || !rule(INTENT_BLOCKS)) ->
        each(nth) { chosen[nth] = result[nth] == waiting }; ours_open = true; theirs_open = true; step = locking }

    /* 1: a changed row voids its item */
    :: d_step { step == locking && at < ROWS && (!awaits_row || rule(SKIPS_LOCKED)) ->
        if
        :: !theirs_open -> end_group()
        :: else ->
            if
            :: awaits_row -> obstacle[at] = locked
            :: chosen[at] && !awaits_row ->
                row_lock[at] = keeper;
                if :: moved[at] && (at == 0 || rule(CHECKS_EACH_ROW)) -> obstacle[at] = changed :: else fi
            :: else
            fi;
            at++
        fi }
    :: d_step { step == locking && at == ROWS -> step = acting }

    /* 2 */
    :: d_step { step == acting -> each(nth) { acted[nth] = chosen[nth] && obstacle[nth] == 0 }; at = 0; step = writing }

    /* 3: a rerun keeps the updates that it has */
    :: d_step { step == writing && at < ROWS && (!awaits_counter || rule(WAITS_BRIEFLY)) ->
        if
        :: !theirs_open -> end_group()
        :: else ->
            if
            :: awaits_counter -> obstacle[at] = locked
            :: needs_update && !awaits_counter ->
                if
                :: table[at] == raises -> refuse()
                :: table[at] == spoils -> refuse(); pending[at] = !rule(UNDOES_SPOILED_ROW)
                :: table[at] == needs_counter -> counter_lock = keeper; pending[at] = true
                :: table[at] == takes -> pending[at] = true
                fi
            :: else
            fi;
            at++
        fi }
    :: d_step { step == writing && at == ROWS ->
        step = written;
        each(nth) { if :: acted[nth] && obstacle[nth] != 0 && rule(RUNS_AGAIN) -> step = acting :: else fi }; skip }

    /* 4: one commit, on a connection of its own */
    :: d_step { step == written ->
        if
        :: !ours_open -> end_group()
        :: ours_open && !any(acted) -> commit_ours(); end_group()
        :: else ->
            each(nth) { intent[nth] = intent[nth] || acted[nth] && (rule(INTENT_OF_EACH_ROW) || !any(intent)) };
            xid = (theirs_open -> running : aborted); step = intended
        fi }

    /* 5 */
    :: d_step { step == intended ->
        if
        :: !theirs_open -> end_group()
        :: else ->
            each(nth) {
                if
                :: pending[nth] -> never(STALE_WRITE, moved[nth]); writes[nth]++; never(CHANGED_TWICE, writes[nth] > 1)
                :: else
                fi
            };
            xid = committed; end_theirs(); step = sent
        fi }

    /* 6 */
    :: d_step { step == sent -> if :: ours_open -> commit_ours() :: else fi; end_group() }

    :: d_step { faults > 0 && step != idle -> faults--; end_group() }
    :: d_step { faults > 0 && ours_open -> faults--; ours_open = false }
    :: d_step { faults > 0 && theirs_open -> faults--; end_theirs() }
    od
}

/* The action's own transaction has ended, or its items would be locked. */
inline settle(row) {
    d_step { intent[row] && !ours_open && xid != running ->
        intent[row] = false;
        if :: xid == committed -> never(FALSE_APPLIED, writes[row] == applied[row]); applied[row]++; result[row] = done :: else fi }
}
proctype Recovery() {
end:
    do :: settle(0) :: settle(1) :: settle(2) od
}

/* One transaction: it takes the counter or a row, then another row, and may change that one. */
proctype Worker() {
    byte first, second;
    atomic {
        if :: first = 0 :: first = 1 :: first = 2 :: first = ROWS fi;
        if :: second = 0 :: second = 1 :: second = 2 fi
    };
    if
    :: atomic { first == ROWS && counter_lock == nobody -> counter_lock = worker; worker_wants = second }
    :: atomic { first < ROWS && row_lock[first] == nobody -> row_lock[first] = worker; worker_wants = second }
    fi;
    atomic { row_lock[second] != keeper -> row_lock[second] = worker; worker_wants = ROWS };
    atomic {
        if :: moved[second] = true :: skip fi;
        each(nth) { if :: row_lock[nth] == worker -> row_lock[nth] = nobody :: else fi };
        if :: counter_lock == worker -> counter_lock = nobody :: else fi;
        first = 0; second = 0
    }
}

/* No timeout is modelled but the brief one, so a wait that nothing else ends is a deadlock, which the worker may be first to find. */
init {
    byte row;
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu", &now.left_out, &now.find);
        };
        each(row) {
            result[row] = waiting; row_lock[row] = nobody;
            if :: table[row] = takes :: table[row] = raises :: table[row] = spoils :: table[row] = needs_counter fi
        };
        run Batch(); run Recovery(); run Worker()
    };
    timeout ->
    never(WORKER_IS_VICTIM, worker_wants < ROWS);
    each(row) {
        never(NO_ENTRY, writes[row] != applied[row]);
        never(LEFT_UNDONE, result[row] != done && !moved[row] && table[row] != raises && table[row] != spoils)
    }
}
