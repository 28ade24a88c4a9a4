"""`fencewatch work`: list, show and act on work items, as the user whose access token is given.

Exit codes: 0 done; 1 error; 2 invalid command; 3 the item changed; 4 refused; 5 busy; 6 not found.
"""

import json
import re
from argparse import SUPPRESS, ArgumentParser, ArgumentTypeError
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Any
from uuid import UUID, uuid4

from django.core.management.base import CommandError, CommandParser

from fencewatch.compat import commands as old
from fencewatch.dashboard.management import real_ids
from fencewatch.dashboard.management.caller import (
    AUTH_HELP,
    FILE_HELP,
    NOT_FOUND,
    SIGN_IN_HELP,
    UserCommand,
    exit_code,
    require_all,
)
from fencewatch.dashboard.management.item_output import (
    fence_option,
    item_as_text,
    mirror_as_lines,
    request_as_line,
    row_as_line,
)
from fencewatch.dashboard.management.list_options import add_filter_flags, filters_of
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services import actions, items
from fencewatch.dashboard.services.actions import ActionReport
from fencewatch.dashboard.services.caller import Caller, NotAdmitted
from fencewatch.dashboard.services.shapes import item_as_json, mirror_as_json, request_as_json, row_as_json
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.audit.id_export import Selection
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES, Unparseable, parse
from fencewatch.workitems.jobs.payloads.json_errors import why_unparseable
from fencewatch.workitems.management.arguments import pasted_uuid
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.perform import Inputs
from fencewatch.workitems.queries.approvals.approval_requests import requests
from fencewatch.workitems.queries.approvals.endings import declines_of
from fencewatch.workitems.queries.common.offered import not_offered
from fencewatch.workitems.queries.common.scope import SORTS
from fencewatch.workitems.queries.work import find as finding
from fencewatch.workitems.states import State
from fencewatch.workitems.text.files import BadText, encoding_of, read_text
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.verbs import ON_ITEMS
from fencewatch.workitems.verbs.others import ON_REQUESTS
from fencewatch.workitems.verbs.row import Choice, Input, Payload, Verb

MAX_ID_BYTES = 16 * 1024  # of a file with one id
ONCE_HELP = "an idempotency key: repeating the command with the same UUID returns the first result"
COMMANDS = {verb.code: verb for verb in ON_ITEMS if verb.command}
DECISIONS = {verb.code: verb for verb in ON_REQUESTS}


class ActionParser(CommandParser):
    """A subcommand parser that lists its valid options when it gets an unknown one."""

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> tuple[Any, list[str]]:
        """Parse the arguments, and treat unknown options as an error."""
        found, unknown = super().parse_known_args(args, namespace)
        if unknown:
            known = ", ".join(
                name
                for name, action in self._option_string_actions.items()
                if name.startswith("--") and name not in old.FLAGS["work"] and action.help != SUPPRESS
            )
            self.error(f"unknown option {' '.join(unknown)}. Options: {known}")
        return found, unknown


class Command(UserCommand):
    help = f"List, show and act on items. {AUTH_HELP} Exit codes: 3 the item changed, 4 refused, 5 busy, 6 not found."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True, parser_class=ActionParser)
        listing = verbs.add_parser("list", help="list unfinished items, newest first")
        add_filter_flags(listing)
        order = listing.add_mutually_exclusive_group()
        order.add_argument("--oldest", action="store_true", help="oldest first")
        order.add_argument(
            "--sort",
            choices=[way + name for name in SORTS for way in ("", "-")],
            metavar="COLUMN",
            help=f"sort by one of: {', '.join(SORTS)}; descending as in --sort=-attempts",
        )
        listing.add_argument("--limit", type=int, default=50, help="how many, 1 to 200 (default: 50)")
        listing.add_argument("--cursor", type=plain, help="the cursor that the previous page printed")
        verbs.add_parser("show", help="show one item and the actions that you may perform").add_argument("digest")
        verbs.add_parser("find", help="find items by the digest, link, id, key or reference on standard input")
        export = verbs.add_parser("export-ids", help="write real ids, keys and references to a file; this is audited")
        export.add_argument("file", type=Path, help="a new file whose name ends in .xlsx, .csv or .json")
        export.add_argument("--reason", required=True)
        export.add_argument("--batch", type=pasted_uuid, help="the items of this batch, instead of a list")
        add_filter_flags(export)
        lacking = not_offered()
        for verb in COMMANDS.values():  # one without a help is not listed, and the database says why it refuses
            listed: dict[str, Any] = {} if verb.code in lacking else {"help": verb.command}
            _add_options(verbs.add_parser(verb.code, **listed), verb)
        verbs.add_parser("requests", help="list requests that wait for a second approver")
        for verb in DECISIONS.values():
            subparser = verbs.add_parser(verb.code, help=verb.command)
            subparser.add_argument("request", type=pasted_uuid, help="its id, as `requests` prints it")
            subparser.add_argument("--reason", required=True)
            subparser.add_argument("--once", type=pasted_uuid, metavar="UUID", help=ONCE_HELP)
        verbs.metavar = f"{{{','.join(name for name in verbs.choices if name not in lacking)}}}"
        for subparser in verbs.choices.values():
            subparser.add_argument("--json", action="store_true", help="print JSON")
            who = subparser.add_mutually_exclusive_group()
            who.add_argument("--token-file", type=Path, help=FILE_HELP)
            who.add_argument("--sign-in", metavar="NAME", help=SIGN_IN_HELP)

    def act(self, caller: Caller, options: dict[str, Any]) -> int:
        if lists := {"list": self._list, "requests": self._requests, "find": self._find}.get(options["verb"]):
            code = lists(options, caller)
            require_all(caller, "This list is not complete.")
            return code
        return {"show": self._show, "export-ids": self._export_ids}.get(options["verb"], self._act)(options, caller)

    def _show(self, options: dict[str, Any], caller: Caller) -> int:
        found = items.read(caller, _digest(options["digest"]))
        if found is None:
            return self._write(options, NOT_FOUND, {"outcome": "no_such_item"}, refusal_message("no_such_item"))
        return self._write(options, 0, item_as_json(*found), item_as_text(*found))

    def _find(self, options: dict[str, Any], caller: Caller) -> int:
        findings = real_ids.find_items(caller)
        found = findings.found
        if not found.rows and findings.why_incomplete:
            raise CommandError(f"no listed item has this id. {findings.why_incomplete}")
        output = {"items": [row_as_json(row) for row in found.rows], "more": found.more}
        if not found.rows:
            require_all(caller, "Nothing was found, but not all items can be seen.")
            return self._write(options, NOT_FOUND, output, refusal_message("no_such_item"))
        lines = [*map(row_as_line, found.rows), *["There are more."] * found.more]
        return self._write(options, 0, output, "\n".join(lines))

    def _export_ids(self, options: dict[str, Any], caller: Caller) -> int:
        filters, batch = filters_of(options), options["batch"]
        if batch and not filters.is_empty:
            raise CommandError("a batch is exported whole. Leave out --batch or the filters.")
        chosen = Selection(text=f"batch {batch}", batch=batch) if batch else Selection(text="list", filters=filters)
        count = real_ids.export_ids(caller, chosen, reason=options["reason"], path=options["file"])
        return self._write(options, 0, {"count": count}, f"Exported {count:,} item{'' if count == 1 else 's'}.")

    def _requests(self, options: dict[str, Any], caller: Caller) -> int:
        def read(person: Person) -> list[tuple[Any, str]]:
            waiting = requests(person.scope).waiting
            declines = declines_of([bytes.fromhex(one.full) for one in waiting])
            return [
                (request_as_json(one), request_as_line(one, declines.get(bytes.fromhex(one.full), ())))
                for one in waiting
            ]

        asked = [request for found in caller.query_each(read).values() for request in found]
        text = "\n".join(line for _, line in asked) or "There are no requests."
        return self._write(options, 0, {"requests": [facts for facts, _ in asked]}, text)

    def _list(self, options: dict[str, Any], caller: Caller) -> int:
        if not 1 <= options["limit"] <= 200:
            raise CommandError("--limit must be from 1 to 200.")
        filters = filters_of(options).in_order(options["sort"] or ("-age" if options["oldest"] else "age"))
        page, status = items.listing(caller, filters, options["cursor"], size=options["limit"])
        output = {
            **mirror_as_json(status),
            "at": page.at.isoformat(),
            "count": page.count,
            "count_capped": page.capped,
            "items": [row_as_json(row) for row in page.rows],
            "next": page.next_cursor,
        }
        lines = [row_as_line(row, status) for row in page.rows]
        lines.append(
            f"{len(page.rows)} of {page.count_text}"
            + (f"; next page: --cursor {page.next_cursor}" if page.next_cursor else "")
        )
        return self._write(options, 0, output, "\n".join([*lines, *mirror_as_lines(status)]))

    def _act(self, options: dict[str, Any], caller: Caller) -> int:
        code, once = options["verb"], options["once"] or uuid4()
        about = (
            {"request": str(options["request"])} if code in DECISIONS else {"digest": full(_digest(options["digest"]))}
        )
        about |= {"verb": code, "once": str(once)}
        try:
            acted = _perform(caller, options, token=once)
        except NotAdmitted as error:
            acted = ActionReport(answer=ActionResult(outcome="refused", because="not_permitted"), message=str(error))
        return self._answer(options, acted.answer, about | ({"sentence": acted.message} if acted.message else {}))

    def _answer(self, options: dict[str, Any], answer: ActionResult, about: dict[str, Any]) -> int:
        output = {
            "outcome": answer.outcome,
            "because": answer.because,
            "sentence": refusal_message(answer.because) or None,
            "state": answer.state_now,
            "fence": answer.fence_now,
            "repeated": answer.repeated,
            **about,
        }
        now = f" Now {answer.state_now}, fence {fence_option(answer.fence_now or 0)}." if answer.state_now else ""
        sentence = f" {output['sentence']}" if output["sentence"] else ""
        if answer.outcome == "changed" and _expects_other_state(options, answer):
            sentence = f" It is not {options['state']}. To act on it as it is, pass --state {answer.state_now}."
        word = "Unconfirmed" if answer.because == "unconfirmed" else answer.outcome.capitalize()
        return self._write(options, exit_code(answer), output, f"{word}.{sentence}{now}")

    def _write(self, options: dict[str, Any], code: int, output: Mapping[str, Any], text: str) -> int:
        if options["json"]:
            self.stdout.write(json.dumps(old.with_old_keys("work", dict(output)), ensure_ascii=False))
        else:
            (self.stderr if code else self.stdout).write(text)
        return code


def _perform(caller: Caller, options: dict[str, Any], *, token: UUID) -> ActionReport:
    code, reason = options["verb"], options["reason"]
    if code in DECISIONS:
        return ActionReport(answer=actions.decide_request(caller, options["request"], code, reason=reason, token=token))
    seen = ExpectedState(
        state=options["state"], fence=options["fence"], reason=reason, token=token, revision=options["revision"]
    )
    send = actions.request_approval if options.get("request") else actions.perform
    return send(caller, code, _digest(options["digest"]), seen, _given(COMMANDS[code], options))


def _states_of(verb: Verb) -> list[str]:
    return [str(state) for state in (*verb.states, *verb.own_states, *[State.QUEUED] * verb.before_first_run)]


def _expects_other_state(options: dict[str, Any], answer: ActionResult) -> bool:
    """Return whether the item has the expected fence, and another of the action's states than `--state` names."""
    verb = COMMANDS.get(options["verb"])
    others = {*_states_of(verb)} - {options["state"]} if verb else ()
    return answer.state_now in others and answer.fence_now == options["fence"]


def _add_options(parser: ArgumentParser, verb: Verb) -> None:
    """Add the command-line arguments of the operator action `verb` to its `fencewatch work` subcommand."""
    states, lacking = _states_of(verb), () if abilities().own_rows else verb.own_states
    parser.add_argument("digest", help="all 64 digits of the digest, as `list` prints them")
    parser.add_argument("--fence", type=_fence, required=True, help="the expected fencing token, as 1:7 or 4294967303")
    parser.add_argument("--revision", type=int, help="for an attached table, if `show` prints one")
    parser.add_argument(
        "--state",
        choices=[*states, *old.STATES.get(verb.code, ())],
        metavar=f"{{{','.join(state for state in states if state not in lacking)}}}",
        default=states[0],
        help=f"the expected state (default: {states[0]})",
    )
    parser.add_argument("--reason", required=True)
    parser.add_argument("--once", type=pasted_uuid, metavar="UUID", help=ONCE_HELP)
    if verb.allows_second_approver:
        parser.add_argument("--request", action="store_true", help="request a second approver")
        old.add_flags("work", parser)
    for field in verb.inputs:
        parser.add_argument(
            f"--{field.name.replace('_', '-')}",
            required=field.required,
            type=Path if field.from_file else str,
            metavar="FILE" if field.from_file else None,
            choices=[option.value for option in field.options] if isinstance(field, Choice) else None,
            help=f"{field.label}{field.hint and f' ({field.hint})'}".replace("%", "%%"),
        )


def _given(verb: Verb, options: dict[str, Any]) -> Inputs:
    """Return an operator action's inputs from the command-line options."""
    # Payloads and ids are read from files, because other users can see command-line arguments with `ps`.
    return {field.name: _read(field, options[field.name]) for field in verb.inputs}


def _read(field: Input, given: Path | str | None) -> str | int | bytes:
    if not isinstance(given, Path):
        return field.read(given or "")
    try:
        with given.open("rb") as file:
            if isinstance(field, Payload):
                return _payload(file)
            return field.read(read_text(file, most_bytes=MAX_ID_BYTES))
    except OSError as error:
        raise CommandError(f"the file of --{field.name} cannot be read: {error.strerror}.") from None
    except BadText as error:
        raise CommandError(f"the file of --{field.name} {error}") from None


def _payload(file: IO[bytes]) -> bytes:
    """Read a payload file, and return its content as UTF-8 without a byte order mark.

    An oversized payload is cut to one byte above the size limit, so that the database still refuses it as too large.
    """
    body = file.read(4 * LIMIT_BYTES + 8)  # UTF-32 takes up to four times the bytes
    with suppress(UnicodeDecodeError):  # `parse` names the place
        body = body.decode(encoding_of(body)).encode()
    if len(body) > LIMIT_BYTES:
        return body[: LIMIT_BYTES + 1]
    try:
        parse(body)
    except Unparseable as refused:
        raise CommandError(f"{why_unparseable(body, refused)}. Nothing was done.") from None
    return body


def _fence(text: str) -> int:
    """Parse a fencing token, given as a whole number or as pages show it."""
    if shown := re.fullmatch(r"\s*(\d{1,9}):(\d{1,9})\s*", text):
        return (int(shown[1]) << 32) + int(shown[2])
    try:
        return int(text)
    except ValueError:
        raise ArgumentTypeError("give it as `work show` prints it, such as 1:7") from None


def _digest(text: str) -> bytes:
    if not (pasted := finding.parse_query(text)) or not pasted.full:
        raise CommandError("a full digest has 64 hexadecimal digits. `work list` prints it.")
    return bytes.fromhex(pasted.full)
