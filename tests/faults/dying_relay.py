"""
`python -m tests.faults.dying_relay MOMENT`: the relay's task in a process that kills itself during its first batch.
"""

import os
import sys

from tests.faults.dying_intake import after, before


def main(moment: str) -> None:
    import django

    django.setup()
    from fencewatch.workitems.features.messages import relay, tasks

    match moment:
        case "taken":  # before anything is sent
            relay._take = after(relay._take)
        case "sent":  # and confirmed, but still in the outbox
            relay._record = before(relay._record)
    tasks.relay()


if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    main(*sys.argv[1:])
