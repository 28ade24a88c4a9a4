"""The notification line for items that took effect twice."""

from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.alerting.notifications.channels import PROBLEM
from fencewatch.workitems.alerting.notifications.plain_text import plain_words, printable
from fencewatch.workitems.alerting.runbooks import runbook_url, shard_site
from fencewatch.workitems.queries.double_effects import RUNBOOK, OpenDoubles


@dataclass(frozen=True, kw_only=True)
class DoubleLine:
    """A notification line for a job type's open double effects. It is sent again whenever another one is found."""

    doubles: OpenDoubles
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        """The deduplication key, distinct from that of the job type's health problems."""
        return f"{self.job_type} twice", PROBLEM

    @property
    def job_type(self) -> str:
        """The affected job type."""
        return self.doubles.job_type

    @property
    def facts(self) -> dict[str, Any]:
        """The values that the database compares with the last notification, to distinguish news from a reminder."""
        newest = self.doubles.newest.isoformat()
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": self.doubles.count, "newest": newest}

    @property
    def title(self) -> str:
        """This line's part of the notification's subject."""
        return self._plain.title

    @property
    def text(self) -> str:
        """This line's text in the notification's body."""
        known = f"known since {self.doubles.since:%d %b %H:%M} UTC"
        return f"{'Reminder: ' * self.is_reminder}{self.title}, {known}. Next: {self._plain.next_step}"

    @property
    def _plain(self) -> OpenDoubles:
        return replace(self.doubles, job_type=printable(self.job_type), owner=plain_words(self.doubles.owner))

    @property
    def runbook(self) -> str:
        """The runbook's URL."""
        return runbook_url(RUNBOOK, job_type=self.job_type)

    @property
    def link(self) -> str:
        """The URL of the dashboard's overview."""
        return shard_site()
