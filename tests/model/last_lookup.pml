/*
 * A redrive, an approval or a run now, at a target that drops no repeat. An earlier call may arrive at any moment, and any
 * lookup may fail. A retrying item does not become due by itself here.
 * A user has requested the action, and no earlier lookup has found anything. Spin tries every order of the steps.
 *
 *   spin -a -DLEFT_OUT=ASKS_LAST last_lookup.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *
 * The second approver agrees up to three times. The lookup reads the target in one step, and its answer lands in a later one.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define ASKS_LAST          1  /* the action starts a lookup, and does not go by the stored answer */
#define ASKS_EACH_TIME     2  /* a repeated action does not go by the lookup of an earlier try */
#define NEEDS_CLEAR_ANSWER 3  /* "cannot tell" and a timeout let nothing run */
#define PROVES_ABSENCE     4  /* a lookup that cannot see the effect does not say "did not happen" */
#define APPROVAL_HAS_FENCE 5  /* a step of the fence during the wait voids the approval */
#define RECOUNTS           6  /* the effects are counted again */
#define RECOUNTS_AT_END    7  /* and only once the item has ended */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define AVOIDABLE_DOUBLE   1  /* it runs again, although the effect was there when the last approval came */
#define STALE_APPROVAL     2
#define UNREPORTED_DOUBLE  3  /* both effects were there when the item ended, and nobody is told */
#define ANY_DOUBLE         4  /* the window that remains; accepted, so only FIND looks for it */
#define never(wrong, happened) assert(!((happened) && (find == 0 && wrong != ANY_DOUBLE || find == wrong)))

#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte left_out = LEFT_OUT, find = FIND;

mtype = { unknown, quarantined, queued, succeeded };        /* states */
mtype = { waiting, taken, happened, absent, unclear };      /* of a lookup */

mtype state = unknown, lookup;
byte fence, effects, tries, run_id, run_fence;
bool is_rejected, is_due, waits, recount_due, reported;
byte effects_at_approval, effects_at_end;                   /* for the properties */

#define is_parked (state == unknown || state == quarantined || state == queued && !is_due)
#define move(from, verb, to) state == from -> state = to; fence++

inline write() {
    never(AVOIDABLE_DOUBLE, effects_at_approval > 0);
    never(STALE_APPROVAL, fence != 0);
    if
    :: is_rejected && move(unknown, approve, queued)
    :: !is_rejected && move(unknown, redrive, queued)
    :: move(quarantined, approve, queued)
    :: move(queued, run_now, queued)
    fi;
    is_due = true;
    recount_due = rule(RECOUNTS)
}

proctype Action() {
end:
    do
    :: d_step { !waits && tries < 3 && is_parked && fence == 0 ->
        tries++; effects_at_approval = effects;
        if
        :: !rule(ASKS_LAST) || !rule(ASKS_EACH_TIME) && lookup == absent -> write()
        :: else -> lookup = waiting; run_id = tries; run_fence = fence; waits = true
        fi }
    /* The answer has come, or the time is up. */
    :: d_step { waits ->
        waits = false;
        if
        :: is_parked && (fence == 0 || !rule(APPROVAL_HAS_FENCE)) && (lookup == absent || !rule(NEEDS_CLEAR_ANSWER)) -> write()
        :: else
        fi }
    od
}

proctype Keeper() {
    byte mine;
    mtype answer;
end:
    do
    :: atomic { mine == 0 && lookup == waiting ->
        lookup = taken; mine = run_id;
        if
        :: answer = (effects > 0 -> happened : absent)
        :: answer = (rule(PROVES_ABSENCE) -> unclear : absent)      /* an outage, or the wrong account */
        fi }
    :: d_step { mine != 0 ->
        if
        :: mine == run_id && is_parked && fence == run_fence ->
            lookup = answer;
            if
            :: answer == happened && move(unknown, reconcile, succeeded)
            :: answer == happened && move(quarantined, reconcile, succeeded)
            :: answer == happened && move(queued, reconcile, succeeded)
            :: else
            fi
        :: else
        fi;
        mine = 0; answer = 0 }
    :: d_step { recount_due && (state == succeeded || !rule(RECOUNTS_AT_END)) -> recount_due = false; reported = effects > 1 }
    od
}

proctype Others() {
    bool arrived;
end:
    do
    :: d_step { !arrived -> arrived = true; effects++ }                                    /* the earlier call */
    :: d_step { is_parked && fence == 0 -> fence++ }                                /* another action, or a move of the row */
    :: d_step { state == queued && is_due -> effects++; state = succeeded; effects_at_end = effects }
    od
}

init {
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu", &now.left_out, &now.find);
        };
        if :: skip :: is_rejected = true :: state = quarantined :: state = queued fi;
        run Action(); run Keeper(); run Keeper(); run Others()
    };
    timeout ->
    never(UNREPORTED_DOUBLE, effects_at_end > 1 && !reported);
    never(ANY_DOUBLE, effects > 1)
}
