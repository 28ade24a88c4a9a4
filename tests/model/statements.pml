/*
 * One write that is a list of statements, against a worker of the team. profile.pml checks forms and decisions, and attach.pml the intents.
 *
 *   spin -a -DLIST=TAKE -DLEFT_OUT=NOWAIT statements.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *   spin -t -p -DLIST=TAKE -DLEFT_OUT=NOWAIT statements.pml        prints the steps to the fault
 *
 *   LIST       the write, and the kind of queue
 *   LEFT_OUT   the one rule that this run does without
 *   FIND       the one fault that this run looks for
 *
 * A job has its own row, and a second one elsewhere. Each list deletes a row, and then writes the job's new state.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define ONE_ROW_EACH           1  /* each statement changes exactly one row, or all are rolled back */
#define NOWAIT                 2  /* the second row is locked without waiting */
#define COMPARES_UNDER_LOCKS   3  /* the comparison follows that lock */
#define REMOVAL_IS_CHECKED     4  /* after a list that removes the job's row, that row must be gone */
#define REMOVAL_IS_STORED      5  /* and the mirror notes that the row's end is expected */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define TWO_STATES             1  /* a job is failed, and also waiting, held or finished */
#define WORKER_ABORTED         2  /* as the victim of a deadlock */
#define OTHER_CLAIM_TAKEN      3  /* by a form that was about an earlier claim */
#define RUNS_TWICE             4  /* a redriven job has a second copy that runs too */
#define FALSE_ALARM            5  /* about a row that the list has removed */
#define never(wrong, happened) assert(!((happened) && (find == 0 || find == wrong)))

/* LIST */
#define TAKE                   0  /* deletes the claim's row, and inserts a failure's row, as in Solid Queue */
#define REDRIVE                1  /* deletes a waiting copy, which the comparison does not read, and requeues the job, as in pg-boss */
#define MOVE                   2  /* inserts a new job, and deletes the failed one's own row, as in Laravel */

/* The settings of a run. Each may be given to spin by -D; the checker takes all of them anew from the variable MODEL. */
#ifndef LIST
#define LIST TAKE
#endif
#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte list = LIST, left_out = LEFT_OUT, find = FIND;

#define CLAIMS 3
#define FORMS 2
mtype = { worker, operator };

/* Theirs. */
byte second;                       /* the id of the job's second row, or 0 */
mtype own_lock, second_lock;
bool ready, failed, finished, removed;
bool worker_waits;                 /* for the job's own row */
byte runs;                         /* that have begun or are due since the job failed */

/* Ours. */
bool needs_operator;

proctype Worker() {
    byte claims = 1;
end:
    do
    :: d_step { list == TAKE && ready && claims < CLAIMS -> ready = false; claims++; second = claims }
    :: d_step { second != 0 && second_lock == 0 -> second_lock = worker };
        if
        :: d_step { list == REDRIVE -> second = 0; runs++; second_lock = 0 }                 /* it takes the copy */
        :: d_step { list == TAKE -> second = 0; ready = true; second_lock = 0 }              /* it gives the job back */
        :: d_step { list == TAKE -> second = 0; failed = true; second_lock = 0 }
        :: d_step { list == TAKE -> worker_waits = true };                                   /* it completes the job */
           d_step { own_lock == 0 -> second = 0; finished = true; worker_waits = false; second_lock = 0 }
        fi
    od
}

inline lock_second() {
    if
    :: d_step { second == 0 }
    :: d_step { second != 0 && second_lock == 0 -> second_lock = operator }
    :: d_step { second_lock == worker && rule(NOWAIT) -> refused = true }
    :: d_step { second_lock == worker && worker_waits && !rule(NOWAIT) -> never(WORKER_ABORTED, true); refused = true }
    fi
}
inline compare() { refused = refused || list == TAKE && second != seen || list != TAKE && (!failed || removed) }

/* Nobody sees a statement before the commit, so all of them take effect in that step. */
inline commit() {
    if
    :: list == TAKE ->
        never(OTHER_CLAIM_TAKEN, deletes && second != seen);
        if :: deletes -> second = 0 :: else fi;
        failed = true
    :: list == REDRIVE -> second = 0; failed = false; runs++
    :: list == MOVE -> removed = !is_kept; runs++; needs_operator = !rule(REMOVAL_IS_STORED)
    fi
}

proctype Operator() {
    byte seen, forms = FORMS;
    bool refused, deletes, is_kept;
end:
    do
    :: d_step { forms > 0 && (list == TAKE && second != 0 || list != TAKE && needs_operator) -> forms--; seen = second };
        own_lock = operator;
        if
        :: rule(COMPARES_UNDER_LOCKS) -> lock_second(); compare()
        :: else -> compare(); lock_second()
        fi;
        deletes = (list == MOVE || second_lock == operator);
        if :: is_kept = false :: list == MOVE -> is_kept = true fi;                          /* a trigger puts the row back */
        d_step {
            refused = refused || !deletes && rule(ONE_ROW_EACH) || is_kept && rule(REMOVAL_IS_CHECKED);
            if :: !refused -> commit() :: else fi;
            if :: second_lock == operator -> second_lock = 0 :: else fi;
            own_lock = 0; refused = false; deletes = false; is_kept = false; seen = 0
        }
    od
}

proctype Scan() {
end:
    do
    :: d_step {
        never(TWO_STATES, list == TAKE && failed && (ready || finished || second != 0));
        never(RUNS_TWICE, runs > 1);
        never(FALSE_ALARM, removed && needs_operator);
        needs_operator = failed && !removed }
    od
}

init {
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu %hhu", &now.list, &now.left_out, &now.find);
        };
        second = (list != MOVE); failed = (list != TAKE); needs_operator = failed;
        run Worker(); run Operator(); run Scan()
    }
}
