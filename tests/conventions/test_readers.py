"""A form with a free text field says who will read the text."""

import re

from tests.fixtures.processes import ROOT

FIELD = re.compile(r'<(?:input(?! type="hidden")|textarea)[^>]* name="(?:reason|note|says)"')


def test_each_text_field_has_a_line_about_its_readers() -> None:
    texts = {path.name: path.read_text() for path in (ROOT / "templates/dashboard").rglob("*.html")}
    fields = {name: len(FIELD.findall(text)) for name, text in texts.items()}
    assert sum(fields.values()) > 10
    assert [
        name for name, count in fields.items() if texts[name].count('"dashboard/common/_readers.html"') < count
    ] == []
