"""Reading the work list's HTML."""

import re


def alike_on(page: str) -> dict[str, str]:
    """The HTML of what the list says once for all its rows, by column."""
    line = "".join(re.findall(r'(?s)<p class="alike".*?</p>', page))
    return dict(re.findall(r'(?m)^<span class="c-(\w+)"><span class="name">.*?</span> (.*)</span>(?:</p>)?$', line))


def rows_on(page: str) -> list[dict[str, str]]:
    """The HTML of each row's cells by column, with those that the list says once."""
    alike, rows = alike_on(page), re.findall(r'(?s)<tr id="w-.*?</tr>', page)
    return [alike | dict(re.findall(r'(?s)<td class="c-(\w+)">(.*?)</td>', row)) for row in rows]


def counts_on(page: str) -> dict[str, str]:
    """The count of each state's link that has one."""
    return dict(re.findall(r'id="chip-(\w+)".*<span class="figures[^"]*">([^<]+)<', page))
