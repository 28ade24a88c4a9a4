"""`{% cache seconds name key… %}`, in this process's memory. Django's tag would use a host project's shared cache."""

from dataclasses import dataclass

from django import template
from django.core.cache.backends.locmem import LocMemCache
from django.core.cache.utils import make_template_fragment_key
from django.template.base import FilterExpression, Parser, Token
from django.utils.timezone import get_current_timezone_name

register = template.Library()
_fragments = LocMemCache("fencewatch fragments", {})


@dataclass(eq=False)
class _Fragment(template.Node):
    nodelist: template.NodeList
    seconds: int
    name: str
    keys: list[FilterExpression]

    def render(self, context: template.Context) -> str:
        key = make_template_fragment_key(
            self.name, [get_current_timezone_name(), *(one.resolve(context) for one in self.keys)]
        )
        if (html := _fragments.get(key)) is None:
            html = self.nodelist.render(context)
            _fragments.set(key, html, self.seconds)
        return html  # type: ignore[no-any-return]


@register.tag
def cache(parser: Parser, token: Token) -> template.Node:
    """Keep the block's HTML for some seconds, under its name, the viewer's time zone and the values of its keys."""
    _, seconds, name, *keys = token.split_contents()
    nodelist = parser.parse(("endcache",))
    parser.delete_first_token()
    return _Fragment(nodelist, int(seconds), name, [parser.compile_filter(key) for key in keys])
