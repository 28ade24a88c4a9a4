"""`fencewatch batch`: apply one operator action to many items, as the user whose access token is given.

The exit codes are those of `fencewatch work`.
"""

import json
import sys
from argparse import ArgumentParser
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from django.core.management.base import CommandError

from fencewatch.dashboard.api.batch_shapes import progress_as_json
from fencewatch.dashboard.management.caller import AUTH_HELP, FILE_HELP, SIGN_IN_HELP, Caller
from fencewatch.dashboard.management.commands.work import EXIT, NO_SUCH_ITEM
from fencewatch.dashboard.management.list_options import add_filter_flags, filters_of, query_of
from fencewatch.dashboard.people.access import Person, TooSlow
from fencewatch.dashboard.templatetags.batches import became, kind_word, stage_of, will_be
from fencewatch.dashboard.templatetags.verbs import verdict_word
from fencewatch.workitems.management.arguments import pasted_uuid
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations import batches
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries import batches as reading
from fencewatch.workitems.queries import lists
from fencewatch.workitems.queries.overview import BadFilter, Filters
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import FOR_MANY, ON_BATCHES, VERBS

DECISIONS = {verb.code.partition("_")[0]: verb for verb in ON_BATCHES}


class Command(PlainCommand):
    help = f"Act on many items at once: `new` selects them and previews the result, `start` runs it. {AUTH_HELP}"
    expected_errors = (BadFilter, TooSlow)

    def add_arguments(self, parser: ArgumentParser) -> None:
        actions = parser.add_subparsers(dest="action", required=True)
        new = actions.add_parser("new", help="select items, oldest first, and preview the result; nothing changes")
        new.add_argument("verb", choices=FOR_MANY)
        new.add_argument("--state", action="append", choices=[str(state) for state in State], default=[])
        new.add_argument("--stalled", action="store_true", help="only claimed items that are stalled")
        new.add_argument("--job-type", action="append", default=[])
        add_filter_flags(new)
        new.add_argument(
            "--limit", type=int, default=batches.MOST, help=f"the maximum number of items (default: {batches.MOST:,})"
        )
        for name, verb in DECISIONS.items():
            decision = actions.add_parser(name, help=verb.command)
            decision.add_argument("batch", type=pasted_uuid)
            if verb.takes_reason:
                decision.add_argument("--reason", required=True)
            if name == "start":
                decision.add_argument("--first", type=int, help="the number of items in the trial run (default: 3)")
                decision.add_argument(
                    "--speed", type=int, help="the rate limit after that, in items per second (default: 20)"
                )
                decision.add_argument("--verdict", choices=["happened", "did_not_happen", "cannot_tell"])
                decision.add_argument("--evidence", default="")
        actions.add_parser("show", help="show a batch's progress and results").add_argument("batch", type=pasted_uuid)
        for subparser in actions.choices.values():
            subparser.add_argument("--json", action="store_true", help="print JSON")
            who = subparser.add_mutually_exclusive_group()
            who.add_argument("--token-file", type=Path, help=FILE_HELP)
            who.add_argument("--sign-in", metavar="NAME", help=SIGN_IN_HELP)

    def handle(self, *args: Any, **options: Any) -> None:
        caller = Caller(options["token_file"], sign_in=options["sign_in"])
        if options["action"] == "new":
            database = caller.where_items(_filters(options))
        else:
            database = caller.where(lambda _: Batch.objects.filter(batch_id=options["batch"]).exists())
        action = options["action"]
        with database:
            with caller.context(writes=action != "show") as person:
                batch = self._new(person, options) if action == "new" else options["batch"]
                code = self._decide(batch, options) if action in DECISIONS else 0
            with caller.context():
                code = code or self._show(batch, as_json=options["json"])
        if code:
            sys.exit(code)

    def _new(self, person: Person, options: dict[str, Any]) -> UUID:
        filters = _filters(options)
        chosen = {"by": "filter", "query": query_of(options).urlencode()}
        batch = batches.open_batch(options["verb"], chosen_by=chosen)
        if batch is None:
            raise CommandError(refusal_message("not_permitted"))
        steps = lists.digests(person.scope, filters, most=min(options["limit"], batches.MOST), step=batches.STEP)
        if not batches.fill(batch, steps):
            raise CommandError("there are no such items. No batch was created.")
        return batch

    def _decide(self, batch: UUID, options: dict[str, Any]) -> int:
        found = reading.progress(batch)
        names = ("first", "speed", "verdict", "evidence")
        answer = batches.decide(
            DECISIONS[options["action"]].code,
            batch,
            reason=options.get("reason"),
            token=uuid4(),
            items_hash=bytes(found.batch.items_hash).hex() if found else "",
            given={name: options[name] for name in names if options.get(name)},
        )
        if answer.outcome != "applied":
            self.stderr.write(f"Nothing was done. {refusal_message(answer.because)}")
        return NO_SUCH_ITEM if answer.because == "no_such_batch" else EXIT[answer.outcome]

    def _show(self, batch: UUID, *, as_json: bool) -> int:
        found = reading.progress(batch)
        if found is None:
            self.stderr.write(refusal_message("no_such_batch"))
            return NO_SUCH_ITEM
        of = found.batch
        if as_json:
            self.stdout.write(json.dumps(progress_as_json(found)))
            return 0
        lines = [f"{VERBS[of.verb].button}: {of.items:,} items, {stage_of(of)}. Batch {batch}"]
        if of.proof:
            word = verdict_word(of.given.get("verdict", ""))
            lines.append(f"  {word}: {of.proof}" if word else f"  {of.proof}")
        if of.stage in ("preview", "asked"):
            lines += [f"{part.count:>8,}  {will_be(part.key, of)}" for part in found.expected]
        else:
            lines += [f"{part.count:>8,}  {kind_word(part.key)}: {became(part, of)}" for part in found.became]
        if of.stage == "preview":
            lines.append(f"Nothing has changed yet. Next: fencewatch batch start {batch} --reason …")
        self.stdout.write("\n".join(lines))
        return 0


def _filters(options: dict[str, Any]) -> Filters:
    filters = filters_of(options).in_order("-age")
    if filters.is_empty:
        raise CommandError("without a filter, this would mean all unfinished work. Use --state or --job-type.")
    return filters
