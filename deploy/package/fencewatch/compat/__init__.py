"""Backward compatibility with the names of format 1, the first release. See docs/reference/old-spellings.md.

Start with imports.py, which maps old import paths. Every process imports this module, `names` and `variables`, so those
three import only the standard library.
"""

import warnings
from pathlib import Path

_PACKAGE = Path(__file__).resolve().parents[1]
_ROOT = _PACKAGE.parent.parent.parent

CHECKOUT = _ROOT if _ROOT / "deploy/package/fencewatch" == _PACKAGE and (_ROOT / "manage.py").is_file() else None
"""The root of the checkout that holds this package. None if the package is installed."""

_OWN_FILES = (f"{Path(__file__).parents[1]}/", f"{_ROOT}/workitems/", f"{_ROOT}/dashboard/")
_warned: set[str] = set()


class OldSpellingWarning(FutureWarning):
    """A warning that a program used a deprecated name from the first release. Python prints it by default."""


def warn(old: str, new: str, *, in_code: bool = False) -> None:
    """Warn once per process that `old` is now `new`. With `in_code`, attribute the warning to the calling line."""
    warn_once(f"{old} is an old spelling. Use {new}.", key=old, in_code=in_code)


def warn_once(message: str, *, key: str = "", in_code: bool = False) -> None:
    """Warn once per process and `key`, which defaults to the message. See `warn`."""
    if (key or message) in _warned:
        return
    _warned.add(key or message)
    if in_code:
        warnings.warn(message, OldSpellingWarning, skip_file_prefixes=_OWN_FILES, stacklevel=2)
    else:
        warnings.warn_explicit(message, OldSpellingWarning, "<fencewatch>", 0)
