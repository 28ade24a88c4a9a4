"""How long each page takes compared with the plain page, in databases of several sizes."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import product
from statistics import median

from tests.benchmarks.pages.site import PLAIN, ask

SMALL, LARGE, STUCK = SIZES = ("small", "large", "stuck")
# The address of each page, and how many times as long as the plain page it may take.
PAGES = {
    "list": ("/work/", 3),
    "list: unknown": ("/work/?state=unknown&order=oldest", 3),
    "list: stalled": ("/work/?stalled=yes", 3),
    "list: succeeded": ("/work/?state=succeeded&hours=24", 3),
    "list: archive": ("/work/?state=succeeded&hours=720&order=oldest", 3),
    "overview": ("/", 2),
    "inbox": ("/inbox/", 2.5),
    "item": ("/work/{item}/", 2.5),
}
POLLED = ("list", "overview", "inbox", "item")
POLL_AT_MOST = 0.7
GROWTH_AT_MOST = {LARGE: 1.2, STUCK: 1.5}  # compared with the small database
WARMING = 6  # rounds that only fill caches

type Times = dict[str, dict[str, float]]  # milliseconds, by page and size


def measure(ports: Mapping[str, int], *, items: Mapping[str, str], session: str, rounds: int) -> Times:
    """The median times. Pages and sizes take turns, so that other load on the machine slows all of them."""
    times: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    addresses = {"plain": PLAIN} | {name: address for name, (address, _) in PAGES.items()}
    for _, name, size in product(range(WARMING + rounds), addresses, ports):
        address = addresses[name].format(item=items[size])
        ask(ports[size], address, session=session)  # somebody else has just looked
        page = ask(ports[size], address, session=session)
        times[name][size].append(page.milliseconds)
        if name in POLLED and (poll := ask(ports[size], address, session=session, tag=page.tag)).status == 304:
            times[f"unchanged poll: {name}"][size].append(poll.milliseconds)
    in_order = [*addresses, *(f"unchanged poll: {name}" for name in POLLED)]
    return {name: {size: median(times[name][size][-rounds:]) for size in ports} for name in in_order}


def table(times: Times, *, titles: Mapping[str, str]) -> str:
    heads = [*titles.values(), *(f"{titles[size]} / {titles[SMALL]}" for size in GROWTH_AT_MOST)]
    lines = [["", *heads], ["---", *["---:"] * len(heads)]]
    for name, of in times.items():
        ratios = [f"{of[size] / times['plain'][size]:.2f} ({of[size]:.1f} ms)" for size in titles]
        lines.append([name, *ratios, *(f"{of[size] / of[SMALL]:.2f}" for size in GROWTH_AT_MOST)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def misses(times: Times, *, is_shared: bool) -> Iterator[str]:
    """A line for each limit that is not kept. Where nothing is shared, only the growth with finished items has one."""
    for name in [name for name in times if name != "plain"]:
        of, most = times[name], PAGES[name][1] if name in PAGES else POLL_AT_MOST
        for size in (SMALL, LARGE):
            if is_shared and (ratio := of[size] / times["plain"][size]) > most:
                yield f"{name}, {size}: {ratio:.2f} times the plain page, limit {most}"
        for size, limit in GROWTH_AT_MOST.items():
            if (is_shared or size == LARGE) and (ratio := of[size] / of[SMALL]) > limit:
                yield f"{name}, {size}: {ratio:.2f} times the small database, limit {limit}"
