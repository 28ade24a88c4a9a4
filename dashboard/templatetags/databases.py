"""Tags for lines of a page that come from one of several databases."""

from django import template
from django.utils.html import format_html

from fencewatch.dashboard.routing.shards import address_in

register = template.Library()
register.simple_tag(address_in, name="url_in")


@register.simple_tag
def in_database(name: str) -> str:
    """`in east`, or nothing if there is only one database."""
    return name and format_html(' <span class="quiet">in {}</span>', name)
