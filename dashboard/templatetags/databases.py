"""Template tags for sharded installations: one renders a label such as `in east`, the other a page's URL on a shard."""

from django import template
from django.utils.html import format_html

from fencewatch.dashboard.routing.shards import shard_url

register = template.Library()
register.simple_tag(shard_url, name="url_in")


@register.simple_tag
def in_database(name: str) -> str:
    """Render a shard label such as `in east`, or nothing in an unsharded installation."""
    return name and format_html(' <span class="quiet">in {}</span>', name)
