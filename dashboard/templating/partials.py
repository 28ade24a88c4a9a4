"""Named parts of a template: `{% partialdef name %}` defines one, and `{% partial name %}` or `file.html#name` uses it.

The syntax is that of Django 6.0. Django 5.2 lacks it, so the dashboard uses this implementation on every version.
"""

import copy
from dataclasses import dataclass

from django import template
from django.template.base import Parser, TextNode, Token

register = template.Library()
_PARTIALS = "fencewatch partials"  # the key in a template's `extra_data`


@register.tag
def partialdef(parser: Parser, token: Token) -> template.Node:
    """Store the block up to `{% endpartialdef %}` under its name. It renders nothing where it is defined."""
    _, name = token.split_contents()
    parser.extra_data.setdefault(_PARTIALS, {})[name] = parser.parse(("endpartialdef",))
    parser.delete_first_token()
    return TextNode("")


@dataclass(eq=False)
class _Partial(template.Node):
    defined: dict[str, template.NodeList]  # complete only after the whole template is parsed
    name: str

    def render(self, context: template.Context) -> str:
        return self.defined[self.name].render(context)


@register.tag
def partial(parser: Parser, token: Token) -> template.Node:
    """Render a partial of the same template."""
    _, name = token.split_contents()
    return _Partial(parser.extra_data.setdefault(_PARTIALS, {}), name)


class Engine(template.Engine):
    """A template engine that knows these tags, and loads partials by name, also for `{% include %}`."""

    default_builtins = [*template.Engine.default_builtins, __name__]

    def get_template(self, template_name: str) -> template.Template:
        file, _, name = template_name.partition("#")
        whole = super().get_template(file)
        if not name:
            return whole
        if name not in whole.extra_data.get(_PARTIALS, {}):
            raise template.TemplateDoesNotExist(template_name)
        part = copy.copy(whole)
        part.nodelist = whole.extra_data[_PARTIALS][name]
        return part
