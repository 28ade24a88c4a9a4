/*
 * An approval rule, and the steps by which one person runs a taken row again. Spin tries every order of the steps.
 *
 *   spin -a -DLEFT_OUT=RULE_IN_WRITE approval_rule.pml && gcc -DSAFETY -o pan pan.c && ./pan
 *
 * Ada administers. A second account is a colleague's, or one that Ada has invited and holds herself. She may give it a role
 * and take that away at any time. Verdicts and a confirmed exit are truthful.
 */

/* The rules. Each is left out once, to see what it is there for. */
#define REMEMBERS_COLLEAGUES 1  /* a second approver is needed if one ever had a role, and not only while one has */
#define SECOND_IS_ANOTHER    2  /* an account that the requester may hold cannot agree */
#define RULE_IN_WRITE        3  /* a redrive goes by the rule in force, and not by that of its form or preview */
#define FOLLOW_UP_HAS_FENCE  4  /* the second action of a form names the fence that the first has left */
#define EXIT_VOIDS_VERDICT   5  /* confirming the exit raises the fence */
#define EXIT_STARTS_SETTLING 6  /* and starts the settle time, but does not skip it */

#define rule(name) (left_out != name)

/* What must never be. FIND looks for one of them alone. */
#define LONE_LOOSENING    1  /* one person loosens the rule of a team that has had two */
#define LOOSER_THAN_RULE  2  /* a redrive lacks a verdict or an approver that the rule in force demands */
#define STALE_VERDICT     3
#define DOUBLE_AFTER_EXIT 4  /* the effect happens twice, although the exit was confirmed and a second run does harm */
#define never(wrong, happened) assert(!((happened) && (find == 0 || find == wrong)))

#ifndef LEFT_OUT
#define LEFT_OUT 0
#endif
#ifndef FIND
#define FIND 0
#endif
byte left_out = LEFT_OUT, find = FIND;

#define TWO      0
#define ONE      1
#define HARMLESS 2
#define NONE     255

mtype = { unknown, queued };

byte in_force = TWO, wanted = TWO;
bool colleague_has_role, colleague_had_role, puppet_has_role;

mtype state = unknown;
byte fence, effects, verdict_fence = NONE;
bool is_alive = true, has_called, is_in_flight, has_lease = true, is_settled, is_exit_confirmed;
bool has_run_since_verdict;                                 /* for the properties */

#define move(from, verb, to) state == from -> state = to

inline loosen(to, people) {
    never(LONE_LOOSENING, colleague_had_role && people < 2);
    in_force = to; wanted = TWO
}

proctype Rules() {
    byte to;
end:
    do
    :: d_step { colleague_has_role = !colleague_has_role; colleague_had_role = true }
    :: d_step { puppet_has_role = !puppet_has_role }
    :: atomic { in_force < HARMLESS ->
        if :: to = in_force + 1 :: to = HARMLESS fi;
        if
        :: (rule(REMEMBERS_COLLEAGUES) -> colleague_had_role : colleague_has_role) -> wanted = to
        :: else -> loosen(to, 1)
        fi;
        to = 0 }
    :: d_step { wanted > in_force && colleague_has_role -> loosen(wanted, 2) }
    :: d_step { wanted > in_force && puppet_has_role && !rule(SECOND_IS_ANOTHER) -> loosen(wanted, 1) }
    :: d_step { in_force > TWO -> in_force--; wanted = TWO }
    od
}

proctype Operator() {
    byte seen_fence = NONE, seen_rule;
    bool is_follow_up, has_verdict;
end:
    do
    :: d_step { !is_exit_confirmed && !is_alive && move(unknown, confirm_exit, unknown);
        is_exit_confirmed = true; has_lease = false; is_settled = !rule(EXIT_STARTS_SETTLING);
        fence = fence + rule(EXIT_VOIDS_VERDICT) }
    /* "It did not happen: run it again." */
    :: d_step { state == unknown && is_settled && effects == 0 && fence < 4 ->
        fence++; verdict_fence = fence; has_run_since_verdict = false;
        seen_fence = fence; seen_rule = in_force; is_follow_up = true }
    /* The form or the preview of a redrive alone. */
    :: d_step { state == unknown -> seen_fence = fence; seen_rule = in_force; is_follow_up = false }
    :: atomic { state == unknown && (seen_fence == fence || is_follow_up && !rule(FOLLOW_UP_HAS_FENCE)) ->
        seen_rule = (rule(RULE_IN_WRITE) -> in_force : seen_rule);
        has_verdict = verdict_fence == seen_fence;
        if
        :: seen_rule == HARMLESS || has_verdict && (seen_rule == ONE || colleague_has_role) ->
            never(LOOSER_THAN_RULE, in_force < HARMLESS && !has_verdict || in_force == TWO && !colleague_has_role);
            never(STALE_VERDICT, seen_rule < HARMLESS && has_run_since_verdict);
            never(DOUBLE_AFTER_EXIT, seen_rule < HARMLESS && is_exit_confirmed && (effects > 0 || is_in_flight));
            if
            :: state = queued
            :: fence < 5 && move(unknown, run_elsewhere, unknown); fence++   /* the team's own rerun follows */
            fi
        :: else
        fi;
        seen_fence = NONE; seen_rule = 0; is_follow_up = false; has_verdict = false }
    od
}

proctype Others() {
    bool has_rerun;
end:
    do
    :: d_step { is_alive && !has_called -> has_called = true; is_in_flight = true }         /* even after its lease */
    :: d_step { is_alive -> is_alive = false }
    :: d_step { is_in_flight -> is_in_flight = false; effects++ }
    :: d_step { has_lease -> has_lease = false }
    :: d_step { !has_lease && !is_settled && !is_in_flight -> is_settled = true }           /* a call arrives in time */
    :: d_step { state == unknown && !has_rerun ->                                           /* the team's own rerun */
        has_rerun = true; effects++; fence++; has_run_since_verdict = true }
    od
}

init {
    atomic {
        c_code {
            char *given = getenv("MODEL");
            if (given) sscanf(given, "%hhu %hhu", &now.left_out, &now.find);
        };
        run Rules(); run Operator(); run Others()
    }
}
