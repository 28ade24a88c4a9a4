"""The dashboard's own template partials, which Django 5.2 lacks."""

import pytest
from django.template import Context, TemplateDoesNotExist

from fencewatch.dashboard.templating.partials import Engine

TEMPLATES = {
    "cells.html": "a{% partialdef name %}<b>{{ row }}</b>{% endpartialdef %}z",
    "own.html": "{% partial later %}{% partialdef later %}{{ row }}{% endpartialdef %}{% partial later %}",
    "page.html": '{% include "cells.html#name" with row="x" %} {% include "cells.html" %}',
}
ENGINE = Engine(
    loaders=[("django.template.loaders.cached.Loader", [("django.template.loaders.locmem.Loader", TEMPLATES)])]
)


def test_a_partial_renders_only_where_it_is_named() -> None:
    assert ENGINE.get_template("cells.html#name").render(Context({"row": "<"})) == "<b>&lt;</b>"
    assert ENGINE.get_template("page.html").render(Context()) == "<b>x</b> az"
    assert ENGINE.get_template("own.html").render(Context({"row": "y"})) == "yy"


@pytest.mark.parametrize("name", ["cells.html#other", "page.html#name"])
def test_a_missing_partial_is_a_missing_template(name: str) -> None:
    with pytest.raises(TemplateDoesNotExist, match=name):
        ENGINE.get_template(name)
