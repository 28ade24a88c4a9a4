"""Checks whether a page fits its window and whether axe finds faults on it, in both themes and at every width."""

from collections.abc import Collection, Iterator
from typing import Any

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import Page

# Theme, width, and what axe reads then. The themes differ in colours alone, so one of them shows whether a page fits, and
# everything but the colours is read once at each width.
VIEWS = (
    ("light", 320, None),
    ("light", 390, "colours"),
    ("light", 1440, "everything"),
    ("light", 3840, None),
    ("dark", 1440, "colours"),
    ("dark", 390, "everything"),
)
OPTIONS = {
    "everything": {"resultTypes": ["violations"]},
    "colours": {"resultTypes": ["violations"], "runOnly": ["color-contrast", "link-in-text-block"]},
}
# Measuring contrasts takes most of axe's time. A text is not measured again if an equal one has passed on this page: one
# with the same tags, classes and styles from the root down to it, as in the next row of a table, or at another width.
MEASURE_ONCE = """() => {
    const check = axe._audit.checks['color-contrast'], measure = check.evaluate, passed = new Set();
    const STYLES = ['color', 'background', 'opacity', 'position', 'font-size', 'font-weight', 'text-shadow'];
    const looks = new WeakMap();  // by axe's own nodes, which are new in each run
    const look = node => {
        if (!node) return '';
        if (!looks.has(node)) {
            const element = node.actualNode, style = getComputedStyle(element);
            const own = [element.tagName, element.getAttribute('class'), ...STYLES.map(name => style[name])];
            looks.set(node, `${look(node.parent)}>${own}`);
        }
        return looks.get(node);
    };
    const rule = axe.utils.getRule('color-contrast'), applies = rule.matches;
    rule.matches = (element, node, context) => !passed.has(look(node)) && applies.call(rule, element, node, context);
    check.evaluate = function (element, options, node) {
        if (passed.has(look(node))) return true;
        const result = measure.call(this, element, options, node);
        if (result === true && axe.commons.dom.isVisibleOnScreen(node)) passed.add(look(node));
        return result;
    };
}"""
OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
SERIOUS = frozenset({"serious", "critical"})
ANY = SERIOUS | {"minor", "moderate"}


def themes(page: Page) -> Iterator[str]:
    """Show the page in each theme in turn."""
    for theme in ("light", "dark"):
        show(page, theme)
        yield theme


def show(page: Page, theme: str) -> None:
    """Nothing moves, so that no colour is read half-way between two themes."""
    page.emulate_media(color_scheme=theme, reduced_motion="reduce")  # type: ignore[arg-type]


def faults(page: Page, reading: str) -> list[dict[str, Any]]:
    """What axe finds on the page as it is shown now."""
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE_SCRIPT)
        page.evaluate(MEASURE_ONCE)
    found: list[dict[str, Any]] = page.evaluate(
        "options => axe.run(options).then(found => found.violations)", OPTIONS[reading]
    )
    return found


def assert_fits_and_is_readable(page: Page, *, impacts: Collection[str] = SERIOUS) -> None:
    """Check that the open page is not wider than its window, and that axe finds no fault with one of these impacts."""
    for theme, width, reading in VIEWS:
        show(page, theme)
        page.set_viewport_size({"width": width, "height": 900})
        assert page.evaluate(OVERFLOW) <= 0, f"{page.url} is wider than {width} pixels"
        found = faults(page, reading) if reading else []
        grave = [(fault["id"], fault["nodes"][0]["html"]) for fault in found if fault["impact"] in impacts]
        assert grave == [], f"{page.url}, {theme}, {width} pixels: {grave}"
