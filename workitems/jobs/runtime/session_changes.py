"""Detection of the statements whose effect outlasts their transaction, and would meet the session's next job."""

import re
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

_CHANGES_SESSION = re.compile(
    r"(?:^|;)\s*(?:(?:set|reset)\s+(?!local\b|transaction\b|constraints\b)|listen\b|create\s+temp)"
    r"|advisory_lock"
    r"|set_config\s*\((?!(?:[^()]|\([^()]*\))*,\s*true\s*\))"
)
# A session never forgets a custom setting such as app.tenant: after a reset it is empty, and in a new session null.
_DEFINES_SETTING = re.compile(r"""(^|;)\s*set\s+(\w+\s+)?"?\w+"?\.|set_config\s*\(\s*(?!'\w+')""")

is_job_code: ContextVar[bool] = ContextVar("is_job_code", default=False)


class Changes:
    """An execute wrapper that reads a connection's statements: all of them, or only those of job code.

    The worker's own connections need no reading outside jobs, and their statements are long.
    """

    def __init__(self, *, reads_all: bool) -> None:
        self._reads_all = reads_all
        self.is_changed = self.defines_setting = False

    def __call__(self, execute: Callable[..., Any], sql: object, parameters: Any, many: bool, context: Any) -> Any:
        """Run a statement, and note whether it looks as if it changes the session."""
        if self._reads_all or is_job_code.get():
            text = str(sql).lower()
            self.is_changed = self.is_changed or _finds(_CHANGES_SESSION, text)
            self.defines_setting = self.defines_setting or _finds(_DEFINES_SETTING, text)
        return execute(sql, parameters, many, context)

    def clear(self) -> None:
        """Take the session's present state as its normal one."""
        self.is_changed = self.defines_setting = False


def _finds(pattern: re.Pattern[str], text: str) -> bool:
    if ";" in text or "set_config" in text or "advisory_lock" in text:
        return bool(pattern.search(text))
    return bool(pattern.match(text))  # searching takes far longer, and could find nothing after the start
