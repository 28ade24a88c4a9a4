"""The environment of the dashboard's process, which reads the payloads of a job types file but runs no lookup."""

import re
from collections.abc import Mapping
from pathlib import Path

from fencewatch.workitems.features.project.environment_file import needed_by
from fencewatch.workitems.features.project.environment_lines import MAX_BYTES, PREFIX
from fencewatch.workitems.features.project.unknown_settings import KNOWN
from fencewatch.workitems.text import toml
from fencewatch.workitems.text.files import BadText, read_path

# A lookup may name these too, but the process reads them itself.
_OWN = re.compile(rf"HOME|PATH|PG[A-Z]+|{PREFIX}({'|'.join(KNOWN)})")


def of_pages(variables: Mapping[str, str]) -> dict[str, str]:
    """Return `variables` without other processes' secrets, and without those that only lookups name."""
    file = variables.get("FENCEWATCH_JOB_TYPES")
    unused = _only_of_lookups(Path(file)) if file else set()
    return {name: value for name, value in needed_by("pages", variables).items() if name not in unused}


def _only_of_lookups(file: Path) -> set[str]:
    try:
        sections = toml.parse(read_path(file, most_bytes=MAX_BYTES)).get("job_types")
    except BadText, toml.BadToml:  # the keeper reports it
        return set()
    job_types = [one for one in sections.values() if isinstance(one, dict)] if isinstance(sections, dict) else []

    def named_in(key: str) -> set[str]:
        return set(re.findall(r"\$\{(\w+)\}", repr([one.get(key) for one in job_types])))

    return {name for name in named_in("reconcile") - named_in("payloads") if not _OWN.fullmatch(name)}
