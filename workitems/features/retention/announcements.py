"""Describes retention for the commands: the periods in force, and the rules without effect."""

from collections.abc import Iterator
from math import inf

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.retention.periods import (
    OWN_DELETE,
    DataClass,
    Period,
    Periods,
    days_text,
    deletion_resumes_at,
    is_adopted,
    merged,
    periods,
    utc_text,
    why_not_archived,
)

_HAS_UNRESOLVED = "SELECT EXISTS (SELECT FROM fencewatch.work_item WHERE state = 'unknown' AND closed)"


def in_force(known: Periods) -> Iterator[str]:
    """Yield a line for each period, with its coming changes. Job types are left out where they do not differ."""
    texts = {of: course_of(period, of.kind) for of, period in known.items()}
    own = {of: text for of, text in texts.items() if not of.job_type or text != texts[of._replace(job_type="")]}
    for title, text, _ in merged(own, {of: known[of] for of in own}):
        yield f"  {title}: {text}"
    yield from limits(known)


def of_defaults() -> str:
    """Return the paragraph in which set-up says what the keeper deletes."""
    known = periods()
    labels = {
        DataClass("work", state="succeeded"): "succeeded items",
        DataClass("work", state="failed_terminal"): "failed ones",
        DataClass("history", state="succeeded"): "history",
        DataClass("reason"): "the reasons in the audit log",
    }
    days = {label: known[of].final_days for of, label in labels.items() if of in known}
    going = ", ".join(f"{label} after {days_text(number)}" for label, number in days.items() if number < inf)
    where = (
        " A payload goes with its item at the latest."
        if DataClass("payload") in known
        else " That is only its own copy, never a row of your table."
    )
    return (
        f"Fencewatch deletes {going or 'no items'}.{where}"
        " `fencewatch retention list` shows all periods, and `fencewatch retention set` changes them."
    )


def without_effect() -> Iterator[str]:
    """Yield a sentence for each stored rule that deletes less than it says, and for data that no rule reaches yet."""
    known, said = periods(), set()
    for of, period in known.items():
        keeps_longer = period.rule_days is not None and period.final_days > period.rule_days
        is_ruled = of.state in ("", "succeeded") or (of.state == "failed_terminal" and of.kind != "history")
        if keeps_longer and is_ruled and period.source != "default" and period.rule not in said:
            said.add(period.rule)
            payload = known.get(of._replace(kind="payload")) if of.kind == "work" else None
            why = "It had no such effect before the upgrade, and gets it only if you set it again."
            if of.kind == "work_table":
                why = f"They stay there, because {why_not_archived()}"
            elif payload and payload.source != "default" and payload.rule_days == period.final_days:
                why = f"The rule `{payload.rule}` keeps their payloads, and so the items."
            yield (
                f"the retention rule `{period.rule}` says {days_text(period.rule_days)}, but some of its data are kept"
                f" {days_text(period.final_days)}. {why}"
            )
    for of, period in known.items():
        if period.source == "earlier" and goes_before_item(of, known) and period.rule not in said:
            said.add(period.rule)
            yield (
                f"the retention rule `{period.rule}` from before the upgrade deletes payloads after"
                f" {days_text(period.final_days)}, before their items. Drop it to keep them, or set it again to confirm it."
            )
    unreached = {
        of.state for of, one in known.items() if of.kind == "work" and one.final_days == inf > (one.rule_days or inf)
    }
    if fetch_value("SELECT fencewatch.is_attached()", using="owner"):
        if unreached:
            yield "the copies of the attached table's rows keep their real ids until you set a retention rule for `work`."
    elif unreached == {"unknown"} and fetch_value(_HAS_UNRESOLVED, using="owner"):
        yield "items that were closed as unresolved stay until you set a retention rule for failed `work`."


def course_of(period: Period, kind: str) -> str:
    """Write a period with its coming changes."""
    later = (f", {days_text(days, kind)} from {utc_text(at)}" for at, days in period.shortened)
    return days_text(period.days, kind) + "".join(later)


def goes_before_item(of: DataClass, known: Periods) -> bool:
    """Return whether these are payloads or a history with a shorter period than their item's."""
    is_of_item = of.kind in ("payload", "history") and bool(of.state)
    return is_of_item and known[of].final_days < known[of._replace(kind="work")].final_days


def limits(known: Periods) -> Iterator[str]:
    """Yield a sentence for each circumstance in which data goes sooner or later than its period says."""
    if is_adopted(known):
        yield OWN_DELETE
    if at := deletion_resumes_at():
        yield f"This database was restored, so nothing in it is deleted before {utc_text(at)}."
