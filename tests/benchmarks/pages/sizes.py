"""How long each page takes compared with the plain page, in databases of several sizes."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from itertools import product
from statistics import median

from tests.benchmarks.pages.data import RARE_WORKER, WORKER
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
    "30 days of trends": ("/trends/?period=month", 5),
    "inbox": ("/inbox/", 2.5),
    "cause": ("/causes/?state=unknown&type=payout.send", 2.5),
    "item": ("/work/{item}/", 2.5),
}
# Each filter and order of the list. `hour` is a period that ended two hours ago.
FILTERS = {
    "worker": f"worker={WORKER}1",
    "worker, an hour": f"worker={WORKER}1&{{hour}}",
    "worker with few items": f"worker={RARE_WORKER}",
    "worker, no match": "worker=nobody/1/0",
    "an hour": "{hour}",
    "an hour of a job type": "{hour}&type=letter.post",
    "30 days": "since={month_ago}",
    "period, no match": "since=2001-01-01&until=2001-01-02",
    "takeovers of an hour": "event=takeover&{hour}",
    "error": "error=timeout",
    "error, no match": "error=nothing",
    "attempts": "attempts=2",
    "attempts of succeeded items": "attempts=2&state=succeeded&hours=720",
    "attempts, no match": "attempts=9&state=succeeded&hours=720",
    **{f"sort by {name}": f"sort=-{name}" for name in ("state", "type", "situation", "effect", "worker")},
    **{f"sort by {name}": f"sort=-{name}" for name in ("attempts", "fence", "tenant")},
}
PAGES |= {f"filter: {name}": (f"/work/?{query}", 4) for name, query in FILTERS.items()}
# Limits that also hold where nothing is shared.
ALONE_AT_MOST = {"overview": 5, "30 days of trends": 5} | {f"filter: {name}": 4 for name in FILTERS}
ALONE_AT_MOST["filter: worker, an hour"] = 5  # it reads the 7,600 items that finished in the minute after the hour
POLLED = ("list", "overview", "inbox", "cause", "item")
POLL_AT_MOST = 0.7
GROWTH_AT_MOST = {LARGE: 1.2, STUCK: 1.5}  # compared with the small database
WARMING = 6  # rounds that only fill caches

type Times = dict[str, dict[str, float]]  # milliseconds, by page and size


def measure(ports: Mapping[str, int], *, items: Mapping[str, str], session: str, rounds: int) -> Times:
    """The median times. Pages and sizes take turns, so that other load on the machine slows all of them."""
    times: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    addresses = {"plain": PLAIN} | {name: address for name, (address, _) in PAGES.items()}
    since, until, month_ago = (f"{datetime.now(UTC) - timedelta(hours=ago):%Y-%m-%dT%H:%MZ}" for ago in (3, 2, 720))
    for _, name, size in product(range(WARMING + rounds), addresses, ports):
        if size == STUCK and name.startswith("filter:"):
            continue
        address = addresses[name].format(item=items[size], hour=f"since={since}&until={until}", month_ago=month_ago)
        may_be_empty = name.endswith(("no match", "few items"))
        ask(ports[size], address, session=session, may_be_empty=may_be_empty)  # somebody else has just looked
        page = ask(ports[size], address, session=session, may_be_empty=may_be_empty)
        times[name][size].append(page.milliseconds)
        if name in POLLED and (poll := ask(ports[size], address, session=session, tag=page.tag)).status == 304:
            times[f"unchanged poll: {name}"][size].append(poll.milliseconds)
    in_order = [*addresses, *(f"unchanged poll: {name}" for name in POLLED)]
    return {name: {size: median(times[name][size][-rounds:]) for size in times[name]} for name in in_order}


def table(times: Times, *, titles: Mapping[str, str]) -> str:
    heads = [*titles.values(), *(f"{titles[size]} / {titles[SMALL]}" for size in GROWTH_AT_MOST)]
    lines = [["", *heads], ["---", *["---:"] * len(heads)]]
    for name, of in times.items():
        ratios = [f"{of[size] / times['plain'][size]:.2f} ({of[size]:.1f} ms)" if size in of else "" for size in titles]
        lines.append([name, *ratios, *(f"{of[size] / of[SMALL]:.2f}" if size in of else "" for size in GROWTH_AT_MOST)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def misses(times: Times, *, is_shared: bool) -> Iterator[str]:
    """A line for each limit that is not kept. Where nothing is shared, most pages have one only for their growth."""
    for name in [name for name in times if name != "plain"]:
        of, maximum = times[name], PAGES[name][1] if name in PAGES else POLL_AT_MOST
        maximum = maximum if is_shared else ALONE_AT_MOST.get(name, maximum)
        if name.startswith("filter:"):  # it may grow within its limit
            if (ratio := of[LARGE] / times["plain"][LARGE]) > maximum:
                yield f"{name}, {LARGE}: {ratio:.2f} times the plain page, limit {maximum}"
            continue
        for size in (SMALL, LARGE):
            if (is_shared or name in ALONE_AT_MOST) and (ratio := of[size] / times["plain"][size]) > maximum:
                yield f"{name}, {size}: {ratio:.2f} times the plain page, limit {maximum}"
        for size, limit in GROWTH_AT_MOST.items():
            if (is_shared or size == LARGE) and (ratio := of[size] / of[SMALL]) > limit:
                yield f"{name}, {size}: {ratio:.2f} times the small database, limit {limit}"
