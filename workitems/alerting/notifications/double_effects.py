"""The line of a notice about items that happened twice."""

from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.alerting.notifications.channels import PROBLEM
from fencewatch.workitems.alerting.notifications.plain_text import plain_words, printable
from fencewatch.workitems.alerting.runbooks import runbook_url, shard_site
from fencewatch.workitems.queries.double_effects import RUNBOOK, OpenDoubles


@dataclass(frozen=True, kw_only=True)
class DoubleLine:
    """The open double effects of one job type. Channels that hear of troubles get it, and again with each new one."""

    doubles: OpenDoubles
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        """The key of what the database remembers. It differs from that of another trouble of the job type."""
        return f"{self.job_type} twice", PROBLEM

    @property
    def job_type(self) -> str:
        """The job type of the items."""
        return self.doubles.job_type

    @property
    def facts(self) -> dict[str, Any]:
        """The facts by which the database tells news from a reminder."""
        newest = self.doubles.newest.isoformat()
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": self.doubles.count, "newest": newest}

    @property
    def title(self) -> str:
        """The text for the subject of a message."""
        return self._plain.title

    @property
    def text(self) -> str:
        """The line of a message."""
        known = f"known since {self.doubles.since:%d %b %H:%M} UTC"
        return f"{'Reminder: ' * self.is_reminder}{self.title}, {known}. Next: {self._plain.next_step}"

    @property
    def _plain(self) -> OpenDoubles:
        return replace(self.doubles, job_type=printable(self.job_type), owner=plain_words(self.doubles.owner))

    @property
    def runbook(self) -> str:
        """The address of the runbook."""
        return runbook_url(RUNBOOK, job_type=self.job_type)

    @property
    def link(self) -> str:
        """The address of the overview."""
        return shard_site()
