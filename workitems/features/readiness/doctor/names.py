"""The checks of `fencewatch doctor` for misspelt names, in the settings and in the files that they point to."""

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db import known_names
from fencewatch.workitems.features.foreign.job_types import fingerprints
from fencewatch.workitems.features.project import unknown_settings
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings, some
from fencewatch.workitems.maintenance.config_files import obstacle, unknown_names
from fencewatch.workitems.text.spelling import suggest


def setting_names() -> Findings:
    """Report the variables that look like settings, but have no effect."""
    return (Finding("note", sentence) for sentence in unknown_settings.sentences())


def names_in_files() -> Findings:
    """Report the job types and tenants in the files of channels, queues and job types that match nothing."""
    for why in filter(None, map(obstacle, ("NOTICES", "MESSAGES"))):
        yield Finding("-", f"not checked: {why}")
    for sentence, is_silent in unknown_names(known_names.read(using="owner")):
        yield Finding("WRONG", f"{sentence} It reports no item.") if is_silent else Finding("note", sentence)
    if is_mirror():
        yield from _declared_without_rows()


def _declared_without_rows() -> Findings:
    declared, seen = set(fingerprints(using="owner")), known_names.of_mirrored_rows(using="owner")
    if undeclared := sorted(seen - declared):
        for name in sorted(declared - seen):
            advice = suggest(name, undeclared) or f"Check its name or prefix: rows have {some(undeclared)}."
            yield Finding("note", f"the file of job types declares {name}, which no mirrored row has. {advice}")
