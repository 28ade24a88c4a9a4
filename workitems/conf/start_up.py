"""Fewer garbage collections while a process imports its code. They find little, and take a quarter of that time."""

import gc

_USUAL = gc.get_threshold()[0]
_WHILE_IMPORTING = 100_001  # objects; no project chooses this number, so `end` can tell if one has set its own


def begin() -> None:
    """Collect garbage rarely until `end` is called."""
    if 0 < gc.get_threshold()[0] == _USUAL < _WHILE_IMPORTING:  # 0 turns the collector off
        gc.set_threshold(_WHILE_IMPORTING)


def end() -> None:
    """Collect garbage as usual, but not among the objects that exist by now. Does nothing without `begin`."""
    if gc.get_threshold()[0] == _WHILE_IMPORTING:
        gc.collect(1)
        gc.freeze()
        gc.set_threshold(_USUAL)
