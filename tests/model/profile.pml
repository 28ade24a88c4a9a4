/*
 * One row of a team's table ("theirs") that has no counter, and its item in Fencewatch's database ("ours"), as `fencewatch attach`
 * keeps them under a profile. attach.pml checks the intents, so here an action that commits theirs also commits ours, at any later time.
 *
 *   spin -a -DLEFT_OUT=XMIN_IN_VERSION profile.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *   spin -t -p -DLEFT_OUT=XMIN_IN_VERSION profile.pml        prints the steps to the fault
 *
 *   FORMS        how many forms people open; two may be open at once
 *   MOVES        how often the team's programs write the row
 *   TOKEN=1      each claim has a token of its own, which is cleared when the claim ends
 *   EVIDENCE     what a run leaves behind in the row
 *   RETAKES=1    their claim also takes a claimed row whose lease has expired
 *   LATE_WRITES  when a worker that has lost its claim can write
 *   WRITES=0     the profile has no write lists, so an action reads their row without a lock
 *   LEFT_OUT     the one rule that this run does without
 *   FIND         the one fault that this run looks for
 *
 * A parked row and a dead one look the same. A request for a second approval is a form that stays open.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define XMIN_IN_VERSION        1  /* the version includes xmin */
#define READING_RAISES_FENCE   2  /* a reading that finds another version raises our fence */
#define ACTION_RAISES_FENCE    3  /* so does each action, even if it writes nothing to their row */
#define FORM_HAS_FENCE         4  /* a form counts only at the fence at which it was opened */
#define VERDICT_HAS_FENCE      5  /* and a verdict only at the fence that it left */
#define ACTION_REFRESHES       6  /* an action first refreshes the mirror from their row */
#define WRITER_LOCKS           7  /* with write lists, it locks the row for that */
#define CLOCK_BEFORE_READ      8  /* without the lock, it notes the clock before it reads */
#define HEARTBEAT_KEEPS_FENCE  9  /* a row that was claimed and still is keeps its fence */
#define HEARTBEAT_OF_ONE_CLAIM 10 /* unless its token or its attempts differ */
#define TAKE_NEEDS_EXPIRY      11 /* without a token, a take needs an expired lease under the lock */
#define CANCEL_NEEDS_EXPIRY    12 /* so does any other action that parks a claimed row */
#define TAKE_PARKS             13 /* a take writes `park` */
#define CANCEL_PARKS           14 /* so does a final decision about a row that is not parked */
#define STORES_OWN_WRITE       15 /* the mirror takes the whole row as the action's write left it */
#define BACKFILL_KEEPS_FINAL   16 /* a final decision and its fence outlast a change of xmin alone */
#define BACKFILL_KEEPS_TAKEN   17 /* a taken row then gets a new fence, but still counts as taken */
#define UNPARKED_ENDS_DECISION 18 /* a reading that finds the row not parked ends our decision */
#define EVIDENCE_ENDS_DECISION 19 /* so does one that finds evidence of a run */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define STALE_VERDICT          1  /* a redrive on a verdict from before the last claim */
#define HEALTHY_CLAIM_TAKEN    2  /* by a form that was about an earlier claim */
#define OVERTAKEN_FORM         3  /* a form is accepted after another action */
#define VOIDED_BY_HEARTBEAT    4
#define RUNS_WHILE_DECIDED     5  /* their claim takes a row that we show as taken or final, though none of their writes freed it */
#define DECISION_LOST          6  /* with nothing but backfills since */
#define DECISION_OUTLIVES_RUN  7  /* that a stored reading shows */
#define MIRROR_GOES_BACK       8
/* The known limits. Only FIND looks for them. */
#define UNSEEN_RUN             9  /* a final decision stands after a run, and the mirror is up to date */
#define RUN_IN_DROPPED_READING 10 /* the same, though a scan read the row during that run */
#define PARK_UNDONE            11 /* by an old worker */
#define STALLED_CLAIM_TAKEN    12 /* by a form that was about an earlier claim */
#define never(wrong, happened) assert(!((happened) && (find == 0 && wrong < UNSEEN_RUN || find == wrong)))

/* EVIDENCE */
#define NOTHING                0
#define ATTEMPTS               1  /* each claim raises them */
#define UPDATED_AT             2  /* every write sets it, but for a backfill */
#define UPDATED_AT_BY_TRIGGER  3  /* a backfill sets it too */
/* LATE_WRITES */
#define REJECTED               0
#define REJECTED_WHILE_PARKED  1
#define ACCEPTED               2

/* The settings of a run. Each may be given to spin by -D; the checker takes all of them anew from the variable MODEL. */
#ifndef FORMS
#define FORMS 3
#endif
#ifndef MOVES
#define MOVES 3
#endif
#ifndef TOKEN
#define TOKEN 0
#endif
#ifndef EVIDENCE
#define EVIDENCE NOTHING
#endif
#ifndef RETAKES
#define RETAKES 1
#endif
#ifndef LATE_WRITES
#define LATE_WRITES ACCEPTED
#endif
#ifndef WRITES
#define WRITES 1
#endif
#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte forms = FORMS, moves = MOVES, has_token = TOKEN, evidence = EVIDENCE, retakes = RETAKES, late_writes = LATE_WRITES;
byte writes = WRITES, left_out = LEFT_OUT, find = FIND;

mtype = { queued, claimed, succeeded, parked };                     /* states */
mtype = { taken, final };                                           /* decisions; final is cancelled, rejected, closed or happened */
mtype = { fetched, refreshed, sent };                               /* how far the action is */

typedef Row {
    mtype state;
    byte token, attempts, updated_at, xmin;
    byte runs;                     /* how many claims led to it; for the properties */
    byte changes;                  /* and how many writes other than heartbeats */
};
#define same_claim(x, y) (x.token == y.token && x.attempts == y.attempts)
#define same_evidence(x, y) (same_claim(x, y) && x.updated_at == y.updated_at)
#define same_version(x, y) (x.state == y.state && same_evidence(x, y) && (x.xmin == y.xmin || !rule(XMIN_IN_VERSION)))
inline copy(to, from) {
    to.state = from.state; to.token = from.token; to.attempts = from.attempts; to.updated_at = from.updated_at;
    to.xmin = from.xmin; to.runs = from.runs; to.changes = from.changes
}
inline forget(x) { x.state = 0; x.token = 0; x.attempts = 0; x.updated_at = 0; x.xmin = 0; x.runs = 0; x.changes = 0 }

typedef Form {
    mtype shows;                   /* the state that the user saw */
    bool outdated;                 /* in place of a counter: the fence has risen since */
    byte about;                    /* the runs that the user knew of; for the properties */
    bool overtaken;                /* another action has run since; for the properties */
};
inline clear(f) { form[f].shows = 0; form[f].outdated = false; form[f].about = 0; form[f].overtaken = false }

/* Theirs. */
Row row;
bool row_locked, expired;
bool old_worker;                   /* some worker has lost its claim, and lives */

/* Ours. The item is locked, or has an open intent, while the action is at `sent`. */
Row mirror, scanned, held;
bool scanned_is_newer, held_is_newer;      /* in place of a clock: the reading began after the item's last write */
mtype decision, step;
bool verdict;                      /* "did not happen", at the present fence */
Form form[2];

/* For the properties. */
byte verdict_about, decision_about;
byte last_move;                    /* the xmin of their last write of the state */
bool moved;                        /* there was one after the row on which we decided */
bool dropped_run;                  /* a dropped reading showed a claim after that row */

inline void_verdict() { verdict = false; verdict_about = 0 }
inline outdate(f) { if :: form[f].shows != 0 && rule(FORM_HAS_FENCE) -> clear(f); form[f].outdated = true :: else fi }
inline raise_fence() { outdate(0); outdate(1); if :: rule(VERDICT_HAS_FENCE) -> void_verdict() :: else fi }
inline set_written_at() { scanned_is_newer = false; held_is_newer = false }
inline end_decision() { decision = 0; decision_about = 0; moved = false; dropped_run = false }

#define is_heartbeat(x) (x.state == claimed && mirror.state == claimed && (same_claim(x, mirror) || !rule(HEARTBEAT_OF_ONE_CLAIM)))
#define contradicts(x) (x.state != parked && rule(UNPARKED_ENDS_DECISION) || !same_evidence(x, mirror) && rule(EVIDENCE_ENDS_DECISION))
#define keeps_decision(x) (!contradicts(x) && (decision == final -> rule(BACKFILL_KEEPS_FINAL) : rule(BACKFILL_KEEPS_TAKEN)))

inline take_row(read) {
    if
    :: same_version(read, mirror)
    :: else ->
        never(MIRROR_GOES_BACK, read.xmin < mirror.xmin);
        if :: decision != 0 && !keeps_decision(read) -> never(DECISION_LOST, !moved); end_decision() :: else fi;
        if
        :: is_heartbeat(read) && rule(HEARTBEAT_KEEPS_FENCE) || decision == final || !rule(READING_RAISES_FENCE)
        :: else ->
            never(VOIDED_BY_HEARTBEAT, read.changes == mirror.changes && (form[0].shows != 0 || form[1].shows != 0));
            raise_fence()
        fi;
        copy(mirror, read); set_written_at()
    fi;
    never(DECISION_OUTLIVES_RUN, decision != 0 && read.runs > decision_about && (read.state != parked || evidence != NOTHING));
    never(UNSEEN_RUN, decision == final && read.runs > decision_about && read.xmin == row.xmin);
    never(RUN_IN_DROPPED_READING, decision == final && dropped_run && read.xmin == row.xmin)
}

inline touch(stamps) { row.xmin++; if :: stamps -> row.updated_at = row.xmin :: else fi }
inline set_state(next) { touch(evidence >= UPDATED_AT); row.changes++; row.state = next; row.token = 0; expired = false }
inline lose_claim() { old_worker = old_worker || row.state == claimed && late_writes != REJECTED }

inline write_theirs(next) {
    set_state(next);
    if :: rule(STORES_OWN_WRITE) -> copy(mirror, row) :: else -> mirror.state = next; mirror.xmin = row.xmin fi
}
inline decide(what, parks) {
    if
    :: mirror.state != parked && parks ->
        never(HEALTHY_CLAIM_TAKEN, row.state == claimed && row.runs != form[a].about && !expired);
        never(STALLED_CLAIM_TAKEN, row.state == claimed && row.runs != form[a].about && expired);
        lose_claim(); write_theirs(parked)
    :: else
    fi;
    decision = what; decision_about = mirror.runs; moved = last_move > mirror.xmin; dropped_run = false
}
inline release(next) { clear(a); a = 0; row_locked = false; last_move = 0; step = next }
inline commit_theirs() {
    never(OVERTAKEN_FORM, form[a].overtaken);
    form[1 - a].overtaken = form[1 - a].shows != 0;
    if :: rule(ACTION_RAISES_FENCE) -> raise_fence() :: else fi;
    release(sent)
}

#define is_open(f) (form[f].shows != 0 || form[f].outdated)
#define may_run (step == refreshed && !form[a].outdated && form[a].shows == mirror.state && decision != final)
#define may_park(expiry) (writes && (mirror.state != claimed || has_token || expired || !rule(expiry)))
#define may_open (forms > 0 && step == 0 && decision != final && mirror.state != succeeded)
inline open_form(f) { forms--; form[f].shows = mirror.state; form[f].about = mirror.runs }
inline fetch(f) { a = f; row_locked = writes && rule(WRITER_LOCKS); copy(held, row); held_is_newer = true; step = fetched }

/* Nobody sees the item while it is locked, so an action changes it in the step that commits theirs. */
proctype People() {
    byte a, about;
end:
    do
    :: d_step { may_open && !is_open(0) -> open_form(0) }
    :: d_step { may_open && is_open(0) && !is_open(1) -> open_form(1) }
    :: d_step { step == 0 && is_open(0) -> fetch(0) }
    :: d_step { step == 0 && is_open(1) -> fetch(1) }
    :: d_step { step == fetched ->
        if :: rule(ACTION_REFRESHES) && (held_is_newer || row_locked || !rule(CLOCK_BEFORE_READ)) -> take_row(held) :: else fi;
        forget(held); held_is_newer = false; step = refreshed }

    /* take; a final decision; "did not happen"; redrive; a refusal or a rollback */
    :: d_step { may_run && mirror.state == claimed && may_park(TAKE_NEEDS_EXPIRY) -> decide(taken, rule(TAKE_PARKS)); commit_theirs() }
    :: d_step { may_run && (mirror.state == parked || may_park(CANCEL_NEEDS_EXPIRY)) ->
        decide(final, rule(CANCEL_PARKS)); commit_theirs() }
    :: d_step { may_run && mirror.state == parked ->
        about = form[a].about; commit_theirs(); verdict = true; verdict_about = about; about = 0 }
    :: d_step { may_run && mirror.state == parked && verdict && writes ->
        never(STALE_VERDICT, verdict_about != row.runs);
        write_theirs(queued); end_decision(); void_verdict(); commit_theirs() }
    :: d_step { step == refreshed -> release(0) }

    :: d_step { step == sent -> set_written_at(); step = 0 }                       /* by the action or by recovery */
    od
}

/* A scan reads by key only a row whose version differs. */
proctype Scan() {
end:
    do
    :: d_step { scanned.state == 0 && !same_version(row, mirror) -> copy(scanned, row); scanned_is_newer = true }
    :: d_step { scanned.state != 0 ->
        if
        :: scanned_is_newer && step != sent -> take_row(scanned)
        :: else -> dropped_run = dropped_run || decision != 0 && scanned.state == claimed && scanned.runs > decision_about
        fi;
        forget(scanned); scanned_is_newer = false }
    od
}

#define may_move (moves > 0 && !row_locked)
#define may_write_late (may_move && old_worker && (late_writes == ACCEPTED || row.state != parked))
inline move(next) {
    moves--; set_state(next); moved = decision != 0;
    if :: step == fetched || step == refreshed -> last_move = row.xmin :: else fi
}
inline write_late(next) { never(PARK_UNDONE, decision != 0 && !moved && next != parked); move(next) }

proctype Team() {
end:
    do
    :: d_step { may_move && (row.state == queued || row.state == claimed && expired && retakes) ->
        never(RUNS_WHILE_DECIDED, decision != 0 && !moved);
        lose_claim(); move(claimed); row.runs++;
        row.token = (has_token -> row.runs + 1 : 0); row.attempts = (evidence == ATTEMPTS -> row.runs : 0) }
    :: d_step { row.state == claimed && !expired -> expired = true }
    :: d_step { may_move && row.state == claimed -> moves--; touch(evidence >= UPDATED_AT); expired = false }     /* a heartbeat */
    :: d_step { may_move && row.state == claimed -> move(succeeded) }
    :: d_step { may_move && row.state == claimed -> move(parked) }                                 /* their queue gives up */
    :: d_step { may_move && (row.state == claimed || row.state == parked) -> move(queued) }        /* a retry or a requeue */
    :: d_step { may_move -> moves--; touch(evidence == UPDATED_AT_BY_TRIGGER); row.changes++ }     /* a backfill */
    :: d_step { may_write_late -> write_late(succeeded) }
    :: d_step { may_write_late -> write_late(parked) }
    :: d_step { may_write_late -> write_late(queued) }
    od
}

init {
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu %hhu",
                              &now.forms, &now.moves, &now.has_token, &now.evidence, &now.retakes,
                              &now.late_writes, &now.writes, &now.left_out, &now.find);
        };
        if :: row.state = queued :: row.state = claimed; row.token = has_token :: row.state = parked fi;
        copy(mirror, row);
        run People(); run Scan(); run Team()
    }
}
