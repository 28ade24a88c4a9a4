"""Old spellings: what format 1 offered under other names. docs/reference/old-spellings.md lists them.

Every process imports this module, `names` and `variables`. They import only the standard library.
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
    """A program used a spelling of format 1. Python shows this category by default, on stderr."""


def warn(old: str, new: str, *, in_code: bool = False) -> None:
    """Name the new spelling, once per process. With `in_code`, point at the line of Python that used the old one."""
    if old in _warned:
        return
    _warned.add(old)
    message = f"{old} is an old spelling. Use {new}."
    if in_code:
        warnings.warn(message, OldSpellingWarning, skip_file_prefixes=_OWN_FILES, stacklevel=2)
    else:
        warnings.warn_explicit(message, OldSpellingWarning, "<fencewatch>", 0)
