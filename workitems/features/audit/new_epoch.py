"""The step of `fencewatch restored` that compares the restored audit log with the seals published outside it."""

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.audit import lost_seals, publication
from fencewatch.workitems.features.audit.restores import seal_range
from fencewatch.workitems.features.restores.epochs import Epoch


def step(*, using: str, epoch: Epoch) -> list[str]:
    """Update the audit log after a database restore, and return lines to print.

    It advances the entry id sequence, so that the ids of lost entries are not reused, and records which published seals
    were lost. If the published seals cannot be read now, the keeper records the lost ones later. Raises CommandError if
    a published seal is missing although the restore was declared lossless.
    """
    if epoch.lost_since and epoch.lost_until:
        execute("SELECT fencewatch.skip_entry_numbers(%s - %s)", [epoch.lost_until, epoch.lost_since], using=using)
    if not settings.AUDIT_PUBLISH:
        return []
    try:
        target = publication.target_at(settings.AUDIT_PUBLISH)
        lacking = list(lost_seals.missing(publication.newest_seals(target), using=using))
    except publication.Unpublished as error:
        return [f"The published seals were not compared with the audit log, since {error} The keeper tries again."]
    except lost_seals.NotInLog as error:
        return [f"The audit log was rewritten, which no restore explains: {error}"]
    goes_on = f"Seals are published to {settings.AUDIT_PUBLISH}. A copy of production needs its own target."
    if not lacking:
        return [goes_on]
    lost = seal_range(lacking[-1].seal_id, lacking[0].seal_id)
    if epoch.kind != "lossy":
        raise CommandError(
            f"the database has lost audit entries that were published ({lost}). Run `fencewatch restored --lost`."
        )
    lost_seals.enter(lacking, using=using)
    return [f"The audit log records what was published and is lost: {lost}.", goes_on]
