"""The tag by which a warning stands once on a page, however many of its rows or cards have it."""

from collections.abc import Hashable
from typing import Any

from django import template
from django.template import Context

register = template.Library()


@register.simple_tag(takes_context=True)
def first_with(context: Context, holder: Any, *warning: Hashable) -> Any:
    """Return the first `holder` for which this rendering has asked with the same parts of a `warning`."""
    shared: dict[Any, Any] = context.render_context.dicts[0]  # the bottom layer outlasts includes
    return shared.setdefault((__name__, *warning), holder)
