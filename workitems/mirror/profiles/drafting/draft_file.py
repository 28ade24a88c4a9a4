"""Writes a draft as commented TOML."""

import contextlib
import itertools
import textwrap
from pathlib import Path

from fencewatch.workitems.mirror.profiles.drafting.draft import Draft
from fencewatch.workitems.mirror.profiles.drafting.set_lists import ASK, QUESTIONS

_LATE_WRITES = (
    "Can a worker still complete or fail a row that was taken from it? If each of its UPDATEs requires its own token or"
    ' counter, write "rejected". If each requires only the running state, write "rejected while parked".'
)
_ABOUT = {
    "state": "One of queued, claimed, succeeded, dead (its queue gave up), unknown, quarantined and failed_terminal"
    " (ended on purpose). Anything else is counted as not understood.",
    "claimable": "The WHERE of your workers' claim. Compare it with your code.",
    "unfinished": "Scans read only these rows. An index with this condition makes them cheap.",
    "lease_expires_at": "After this time, a claimed row is stalled. Keep it null for other rows: verdicts wait for it.",
    "updated_at": 'When the row last changed or fell due. The age of dead rows and "long due" rest on it.',
    "due_at": "When a queued row may run. One that is due, and still not claimable after a quarter of an hour, is reported.",
    "tenant_id": "Users can be limited to tenants. This line can be added later, but not changed.",
    "fence": "A counter that each claim raises. Remove this line if a heartbeat changes it too.",
    "claim": "Tells one claim from the next. Remove this line if a heartbeat changes it too.",
    "why_not_park": "Refuses to take or cancel these rows. See the questions at the top.",
    "why_not_requeue": "Refuses to redrive these rows. See the questions at the top.",
}


def as_toml(draft: Draft) -> str:
    """Return the text of the profile, with its SET lists commented out."""
    profile = draft.profile
    lines = [_comment("A draft, guessed from the table's definition and rows. Compare it with your workers' code.")]
    lines += [_comment(f"- {doubt}", indent="  ") for doubt in draft.doubts]
    lines += ["", f"table = {_string(profile.table)}", f"key = [{', '.join(map(_string, profile.key))}]"]
    lines += ["", _comment(_LATE_WRITES), f"late_writes = {_string(profile.late_writes)}"]
    lines += ["", "[read]  # SQL expressions about the row t"]
    for key in (key for key in _ABOUT if key in profile.read):
        lines += [_comment(_ABOUT[key]), f"{key} = {_string(profile.read[key], has_lines=True)}", ""]
    lines += [f"{key} = {_string(sql)}" for key, sql in profile.read.items() if key not in _ABOUT]
    if lines[-1]:
        lines.append("")
    return "\n".join((*lines, *_write(draft)))


def _write(draft: Draft) -> list[str]:
    if draft.no_writes:
        return [_comment(f"This draft has no [write]. {draft.no_writes}"), ""]
    lines = ["[write]  # SET lists. Answer the questions above a line before you remove its #"]
    if draft.left_empty:
        lines += [_comment(ASK), ""]
    for name, question in QUESTIONS.items():
        lines.append(_comment(question))
        if name in draft.left_empty:
            lines.append(_comment(f"Left empty: {draft.left_empty[name]}"))
        lines += [f"# {name} = {_string(str(draft.profile.write.get(name, '')))}", ""]
    return lines


def save(text: str) -> Path:
    """Write profile.toml, or if that holds something else, profile-2.toml and so on. Raises OSError."""
    data, numbers, path = text.encode(), itertools.count(2), Path("profile.toml")
    while True:
        with contextlib.suppress(FileExistsError), path.open("xb") as file:
            file.write(data)
            return path
        with contextlib.suppress(OSError):
            if path.stat().st_size == len(data) and path.read_bytes() == data:
                return path
        path = Path(f"profile-{next(numbers)}.toml")


def printable(text: str) -> str:
    """Return `text` on one line, with TOML's escape for each character that cannot be printed."""
    return "".join(one if one.isprintable() else f"\\U{ord(one):08X}" for one in text)


def _comment(text: str, *, indent: str = "") -> str:
    return textwrap.fill(
        printable(text), 118, initial_indent="# ", subsequent_indent=f"# {indent}", break_on_hyphens=False
    )


def _string(text: str, *, has_lines: bool = False) -> str:
    """Return `text` in the kind of TOML's quotes that needs the fewest escapes."""
    if '"' in text and "'" not in text and text.isprintable():
        return f"'{text}'"
    lines = text.split("\n") if has_lines and not text.startswith("\n") else [text]
    escaped = "\n".join(printable(line.replace("\\", "\\\\")) for line in lines).replace('""', '"\\"')
    return f'"""{escaped}"""' if '"' in text or len(lines) > 1 else f'"{escaped}"'
