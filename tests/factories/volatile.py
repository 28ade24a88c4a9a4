"""The parts of an answer that differ between any two requests."""

import re

VOLATILE = re.compile(
    r'name="(csrfmiddlewaretoken|token|start|form_id|position)" value="[^"]*"|<time.*?</time>|data-stamp="[^"]*"'
    r"|<span data-age.*?</span>|\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.]*"
    r"|(:|%3A)\w{6}(:|%3A)[\w-]{43}"  # the time and signature of a cursor
)
