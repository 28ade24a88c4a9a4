"""The audit log's presets: the kinds of exceptions, and the other questions that auditors often ask."""

from fencewatch.workitems.features.audit.kinds import KINDS, Kind


def _any_of(*verbs: str) -> str:
    return "(e.verb IN ({}))".format(", ".join(f"'{verb}'" for verb in verbs))


_PRESETS = (
    Kind(
        code="exceptions",
        label="All exceptions",
        meaning="Everything that a review shows first",
        condition=f"({' OR '.join(kind.condition for kind in KINDS.values())})",
    ),
    *KINDS.values(),
    Kind(
        code="approvals",
        label="Second approvals",
        meaning="Decisions that needed two people, and the requests for them",
        condition="(e.second_person IS NOT NULL OR {})".format(
            _any_of("request", "agree", "decline", "agree_to_batch", "decline_batch", "rule_request")
        ),
    ),
    Kind(
        code="data",
        label="Erasure and retention",
        meaning="Erasures, legal holds and retention periods",
        condition=_any_of(
            *("preview_erasure", "erase", "agree_erasure", "cancel_erasure", "end_erasure"),
            *("legal_hold", "lift_legal_hold", "retention_set", "retention_drop", "retention_shorten"),
        ),
    ),
    Kind(
        code="configuration",
        label="Configuration",
        meaning="Changes to job types and keys",
        condition=_any_of(
            *("job_type_put", "job_type_retire", "job_type_remove", "hold", "release_hold", "cut_over", "switch_back"),
            *("rotate_key", "retire_key", "attach", "rule_request", "rule_decline", "rule_loosen", "rule_tighten"),
        ),
    ),
)
PRESETS = {preset.code: preset for preset in _PRESETS}
"""The presets by code, in the order in which the log offers them."""
