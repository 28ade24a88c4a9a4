"""`fencewatch batch`: apply one operator action to many items, as the user whose access token is given.

The exit codes are those of `fencewatch work`.
"""

import json
from argparse import ArgumentParser
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from django.core.management.base import CommandError

from fencewatch.dashboard.management.caller import (
    AUTH_HELP,
    FILE_HELP,
    NOT_FOUND,
    REFUSED,
    SIGN_IN_HELP,
    UserCommand,
    exit_code,
)
from fencewatch.dashboard.management.item_output import decline_as_line
from fencewatch.dashboard.management.list_options import add_filter_flags, filters_of, query_of
from fencewatch.dashboard.services import batches, items
from fencewatch.dashboard.services.batch_shapes import progress_as_json
from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.templatetags.batches import became, kind_word, pace_words, revoked_words, stage_of, will_be
from fencewatch.dashboard.templatetags.verbs import verdict_word
from fencewatch.workitems.management.arguments import pasted_uuid
from fencewatch.workitems.operations.batches import MAX_ITEMS
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.batches.stuck_batches import CAUSES
from fencewatch.workitems.verbs import FOR_MANY, ON_BATCHES, VERBS

DECISIONS = {verb.code.partition("_")[0]: verb for verb in ON_BATCHES}


class Command(UserCommand):
    help = f"Act on many items at once: `new` selects them and previews the result, `start` runs it. {AUTH_HELP}"

    def add_arguments(self, parser: ArgumentParser) -> None:
        actions = parser.add_subparsers(dest="action", required=True)
        new = actions.add_parser("new", help="select items, oldest first, and preview the result; nothing changes")
        new.add_argument("verb", choices=FOR_MANY)
        add_filter_flags(new, without=("pending", "closed"))  # such items need no action
        new.add_argument(
            "--limit", type=int, default=MAX_ITEMS, help=f"the maximum number of items (default: {MAX_ITEMS:,})"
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

    def act(self, caller: Caller, options: dict[str, Any]) -> int:
        if options["action"] == "new":
            return self._new(caller, options)
        with caller.on_shard_of(batches.of_batch(options["batch"])):
            code = self._decide(caller, options) if options["action"] in DECISIONS else 0
            return code or self._show(caller, options["batch"], as_json=options["json"])

    def _new(self, caller: Caller, options: dict[str, Any]) -> int:
        filters = filters_of(options)
        selection = batches.by_filter(filters, query=query_of(options).urlencode(), limit=options["limit"])
        with items.on_shard_of_matches(caller, filters):
            try:
                (made,) = batches.create(caller, options["verb"], selection).values()
            except batches.NotMade as refused:
                if refused.because == "no_items":
                    raise CommandError("there are no such items. No batch was created.") from None
                raise CommandError(refusal_message(refused.because, verb=options["verb"]), returncode=REFUSED) from None
            return self._show(caller, made.batch_id, as_json=options["json"])

    def _decide(self, caller: Caller, options: dict[str, Any]) -> int:
        answer = batches.decide(
            caller,
            DECISIONS[options["action"]].code,
            options["batch"],
            reason=options.get("reason"),
            token=uuid4(),
            items_hash=None,
            texts={name: options[name] for name in ("verdict", "evidence") if options.get(name)},
            pace={name: options[name] for name in ("first", "speed") if options.get(name)},
        )
        if answer.outcome != "applied":
            self.stderr.write(f"Nothing was done. {refusal_message(answer.because)}")
        return exit_code(answer)

    def _show(self, caller: Caller, batch: UUID, *, as_json: bool) -> int:
        found = batches.progress(caller, batch)
        if found is None:
            self.stderr.write(refusal_message("no_such_batch"))
            return NOT_FOUND
        of = found.batch
        if as_json:
            self.stdout.write(json.dumps(progress_as_json(found)))
            return 0
        lines = [f"{VERBS[of.verb].button}: {of.items:,} items, {stage_of(of)}. Batch {batch}"]
        if of.proof:
            word = verdict_word(of.given.get("verdict", ""))
            lines.append(f"  {word}: {of.proof}" if word else f"  {of.proof}")
        lines += map(decline_as_line, found.declines)
        if of.stage in ("preview", "asked"):
            lines += [f"{part.count:>8,}  {will_be(part.key, of)}" for part in found.expected]
            lines += found.cautions
        else:
            lines += [f"{part.count:>8,}  {kind_word(part.key)}: {became(part, of)}" for part in found.became]
        if of.stage == "stopped" and (cause := of.stopped_for):
            lines.append(revoked_words(of) if cause == "token_revoked" else f"{CAUSES[cause][0]}.")
        if pace := pace_words(found):
            lines.append(pace)
        if of.stage == "preview":
            verdict = " --verdict did_not_happen --evidence …" if "verdict_needed" in (of.notes or ()) else ""
            lines.append(f"Nothing has changed yet. Next: fencewatch batch start {batch}{verdict} --reason …")
        self.stdout.write("\n".join(lines))
        return 0
