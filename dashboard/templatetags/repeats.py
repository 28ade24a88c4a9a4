"""The tag by which a warning stands once on a page, however many of its rows or cards have it."""

from collections.abc import Hashable
from typing import Any

from django import template
from django.template import Context

register = template.Library()


@register.simple_tag(takes_context=True)
def first_with(context: Context, holder: Any, *warning: Hashable) -> Any:
    """Return the first `holder` for which this rendering has asked with the same parts of a `warning`."""
    firsts = context.render_context.dicts[0].setdefault(__name__, {})  # the bottom layer outlasts includes
    return firsts.setdefault(warning, holder)
