"""`{% static %}`, and the static files that a mounted dashboard serves itself, without the host's `collectstatic`."""

import functools
import hashlib
from collections.abc import Mapping

from django import template
from django.templatetags.static import static as collected
from django.urls import get_script_prefix

from fencewatch.workitems.conf import options

register = template.Library()


@register.simple_tag
def static(name: str) -> str:
    """Return the URL of a file in static/."""
    return collected(name) if options.is_own_project() else f"{get_script_prefix()}static/{version()}/{name}"


@functools.cache
def files() -> Mapping[str, bytes]:
    """Return the content of each file in static/, by its name there."""
    folder = options.ROOT / "static"
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@functools.cache
def version() -> str:
    """Return one hash of all static files. As a folder in their URLs, it also covers links from one file to another."""
    digest = hashlib.sha256()
    for name, content in sorted(files().items()):
        digest.update(name.encode() + hashlib.sha256(content).digest())
    return digest.hexdigest()[:12]
