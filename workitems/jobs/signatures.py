"""Signatures of users' functions, whose annotations may name things that do not exist yet, or only for a type checker.

Such names need no quotes, and `inspect.signature` raises NameError for them.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable
from typing import Any, ForwardRef, get_args


def signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a function's signature. A parameter's annotation with an unknown name is its text, as if it were quoted."""
    try:
        return inspect.signature(function, follow_wrapped=follow_wrapped)
    except Exception:  # noqa: BLE001 - an annotation may raise anything, and other errors recur below
        values = inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
        texts = inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)
    # The others keep their values, because the text of a local name could not be evaluated later.
    pairs = zip(values.parameters.values(), texts.parameters.values(), strict=True)
    return values.replace(parameters=[text if _has_unknown(value.annotation) else value for value, text in pairs])


def _has_unknown(annotation: object) -> bool:
    parts = annotation if isinstance(annotation, list) else get_args(annotation)  # Callable has a list
    return isinstance(annotation, ForwardRef) or any(map(_has_unknown, parts))
