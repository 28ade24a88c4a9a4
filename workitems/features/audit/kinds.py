"""The kinds of exceptions among audit entries, which a review shows first and the log offers as presets.

An entry is of one kind at most. The rules are in the SQL function `is_of_kind` (reviews.sql), which sign-offs use too.
"""

from dataclasses import dataclass

from fencewatch.workitems.conf.abilities import abilities


@dataclass(frozen=True, kw_only=True)
class Kind:
    """One kind of exception. `condition` is SQL on the audit entry `e`, without placeholders, and is never null."""

    code: str
    label: str
    meaning: str
    condition: str
    needs_mirror: bool = False
    is_harm: bool = False  # its entries record damage or doubt, and not only a use of power

    @property
    def can_occur(self) -> bool:
        """True if this installation can have such entries, so that pages offer the kind."""
        return not (self.needs_mirror and abilities().own_rows)


def _kind(code: str, label: str, meaning: str, *, needs_mirror: bool = False, is_harm: bool = False) -> Kind:
    condition = f"fencewatch.is_of_kind('{code}', e.verb, e.outcome, e.subject, e.second_person)"
    return Kind(
        code=code, label=label, meaning=meaning, condition=condition, needs_mirror=needs_mirror, is_harm=is_harm
    )


_KINDS = (
    _kind("refusals", "Refusals", "Actions that were refused"),
    _kind("reveals", "Reveals", "Ids or payloads shown, exported or searched for, and exports of this log"),
    _kind("overrides", "Overrides", "Checks overruled, unread payloads approved, failovers declared lossless"),
    _kind(
        "verdicts",
        "Verdicts against the system",
        "A person’s verdict after the other system had answered “did not happen”",
    ),
    _kind("rights", "Changes of rights", "Roles, teams, permissions, accounts, and the access of programs"),
    _kind("doubles", "Double effects", "Operations found to have happened twice, and their closing", is_harm=True),
    _kind("destruction", "Destruction", "Erasures, shortened retention periods and lifted legal holds"),
    _kind(
        "undecidable",
        "Undecidable changes",
        "Changes that were sent to the attached table, of which nobody can tell whether they were applied",
        needs_mirror=True,
        is_harm=True,
    ),
)
KINDS = {kind.code: kind for kind in _KINDS}
"""The kinds by code, in the order in which pages show them."""

KIND_OF = "CASE " + " ".join(f"WHEN {kind.condition} THEN '{kind.code}'" for kind in _KINDS) + " END"
"""SQL for the code of the kind of the audit entry `e`, or null for a routine entry."""
