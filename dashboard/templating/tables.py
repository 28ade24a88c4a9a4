"""The tags of django-tables2, with a `render_table` that uses the dashboard's engine and not the project's."""

from typing import Any

from django import template
from django.utils.safestring import SafeString
from django_tables2.templatetags import django_tables2

from fencewatch.dashboard.templating import render_to_string

register = template.Library()
register.tags.update(django_tables2.register.tags)


@register.simple_tag(takes_context=True)
def render_table(context: template.Context, table: Any) -> SafeString:
    """Render a table. Its cells see the page's context."""
    table.context = context
    try:
        table.before_render(context.get("request"))
        return render_to_string(table.template_name, {"table": table}, context.get("request"))
    finally:
        del table.context
