"""The error codes: SQLSTATEs, exceptions, refusals of actions, and quarantine reasons."""

import inspect
import re

from fencewatch.workitems import errors
from fencewatch.workitems.jobs.payloads import explanations
from fencewatch.workitems.operations import messages
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.verbs import VERBS
from tests.docs.pages import ROOT
from tests.docs.reference import summary, table

SQLSTATES = {
    "FW001": "The tenant does not exist, is being erased, or is outside this worker's scope. In Python: `UnknownTenant`.",
    "FW002": "The statement breaks a rule of the database, such as a state transition that is not allowed.",
    "FW003": "The rows may not be deleted: they are unfinished, on legal hold, or removed only by retention.",
    "FW004": "The operation id for a replacement is already in use, or looks like one that is.",
    "FW005": "The call names no tenant, and there is not exactly one. In Python: `TenantNeeded`.",
    "FW006": "The tenant is on another shard, which the DETAIL names. In Python: `LivesElsewhere`.",
    "FW007": "A warning: an action failed for no known reason. Fencewatch's process logs it as an error.",
    "FW020": "Users, permissions and job types can be changed only on the shard `main`.",
    "FW021": "A metadata sync bundle is too old, meant for another shard, or not authentic.",
    "FW022": "A metadata sync bundle does not fit this shard's tables. Run `fencewatch migrate`.",
}


def raised() -> dict[str, list[str]]:
    """The SQL files that raise each of Fencewatch's own SQLSTATEs."""
    found: dict[str, list[str]] = {}
    for path in sorted((ROOT / "workitems").rglob("*.sql")):
        for code in sorted(set(re.findall(r"ERRCODE = '(FW\d+)'", path.read_text()))):
            found.setdefault(code, []).append(str(path.relative_to(ROOT)))
    return found


def markdown() -> str:
    states = [(f"`{code}`", SQLSTATES[code], _files(paths)) for code, paths in sorted(raised().items())]
    kinds = [
        kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.FencewatchError)
    ]
    groups = [one.refusals for verb in VERBS.values() for one in (verb, *verb.inputs)]
    refusals = sorted({*messages._BECAUSE, *(code for group in groups for code in group)})
    parts = [
        "## SQLSTATEs",
        table(("code", "meaning", "raised in"), states),
        "## Exceptions",
        "All are in `fencewatch.workitems.errors`, and derive from `FencewatchError`.",
        table(("class", "meaning"), ((f"`{kind.__name__}`", summary(kind)) for kind in kinds)),
        "## Refused actions",
        "The database returns one of these codes when it refuses an operator action.",
        table(("code", "message"), ((f"`{code}`", messages.refusal_message(code)) for code in refusals)),
        "## Quarantine reasons",
        table(("code", "label"), ((f"`{code}`", explanations._REASONS[code]) for code in QuarantineReason)),
    ]
    return "\n\n".join(parts) + "\n"


def _files(paths: list[str]) -> str:
    return ", ".join(f"`{path}`" for path in paths) if len(paths) < 5 else f"{len(paths)} SQL files"
