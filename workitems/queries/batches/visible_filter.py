"""A batch's stored filter, without the job types that the user does not see."""

from urllib.parse import parse_qsl, urlencode

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.models import Batch


def with_visible_filter(batch: Batch) -> Batch:
    """Remove hidden job types from the filter of a batch that was just read, and return the batch.

    A filter with several job types may name one of another tenant, of which the batch has no item.
    """
    pairs = parse_qsl(batch.chosen_by.get("query", ""))
    if sum(name == "type" for name, _ in pairs) < 2:
        return batch
    visible = fetch_value("SELECT fencewatch.visible_names('job_type')", using=DASHBOARD)
    if visible is not None:
        batch.chosen_by["query"] = urlencode(
            [(name, text) for name, text in pairs if name != "type" or text in visible]
        )
    return batch
