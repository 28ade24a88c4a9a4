"""The layout of revealed errors and payloads."""

import json

import pytest

from fencewatch.workitems.text.readable import LONGEST_MESSAGE, error_of, indented

PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    f()\n    ~^^\n{}\n'
CHAINED = f"{PYTHON.format('OSError: first')}\nDuring handling of it:\n\n{PYTHON.format('KeyError: 7')}"
GROUP = (
    '  + Exception Group Traceback (most recent call last):\n  |   File "a.py", line 1, in f\n  |     f()\n'
    "  | ExceptionGroup: two (1 sub-exception)\n  +-+------ 1 ------\n    | Traceback (most recent call last):\n"
    '    |   File "a.py", line 2, in g\n    |     g()\n    | KeyError: 7\n    +--------------'
)
STACK = "TypeError: no id\n    at sync (crm.js:12:7)"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (PYTHON.format("KeyError: 'company'"), "KeyError: 'company'"),
        (PYTHON.format("Invalid: 1 error\namount\n  is no number"), "Invalid: 1 error\namount\n  is no number"),
        (CHAINED, "KeyError: 7"),
        (GROUP, "KeyError: 7"),
        ("** (RuntimeError) no id\n    (shop 0.1) lib/sync.ex:12: Sync.perform/1", "** (RuntimeError) no id"),
        (STACK, "TypeError: no id"),
        (f"2027-01-08 10:00:00 UTC\n{PYTHON.format('New: 1')}\n2027-01-08 09:00:00 UTC\n{CHAINED}", "New: 1"),
    ],
    ids=["python", "several lines", "chained", "group", "elixir", "node", "own queue"],
)
def test_a_traces_message_is_found_and_the_trace_stays_whole(text: str, message: str) -> None:
    assert error_of(text) == (message, text)


@pytest.mark.parametrize(
    ("value", "message", "details"),
    [
        ({"name": "TypeError", "stack": STACK, "message": "no id"}, "TypeError: no id", STACK),
        ({"value": {"message": "job timed out"}}, "job timed out", ""),
        ({"value": "declined"}, "declined", ""),
        ({"stack": STACK}, "TypeError: no id", STACK),
        (STACK, "TypeError: no id", STACK),
        ({"error": "no", "backtrace": ["a.rb:1", "b.rb:2"]}, "no", "backtrace:\n  - a.rb:1\n  - b.rb:2"),
        (
            {"message": "failed", "cause": {"code": 502, "stack": "a\nb"}, "retry": None},
            "failed",
            "cause:\n  code: 502\n  stack:\n    a\n    b\nretry: null",
        ),
        ({"message": 7}, "7", ""),
    ],
)
def test_an_error_in_json_gives_its_message_and_all_else_as_lines(value: object, message: str, details: str) -> None:
    assert error_of(json.dumps(value)) == (message, details)


def test_a_cut_error_gets_lines_but_no_guessed_message() -> None:
    assert error_of(r'{"stack": "a\nC:\\new\nb', is_cut=True) == ("", '{"stack": "a\nC:\\\\new\nb')
    assert error_of(PYTHON.format("Half"), is_cut=True).message == ""


def test_a_very_long_message_is_cut_and_the_details_have_it_whole() -> None:
    line = "x" * (LONGEST_MESSAGE + 1)
    assert error_of(f"{line}\nat a.js") == (f"{line[:-1]}…", f"{line}\nat a.js")
    assert error_of(line) == ("", line)


def test_indenting_changes_only_white_space() -> None:
    text = '{"a":1.10,"a":[],"b":[12345678901234567890,"x, {y}\\u00fc"]}'
    assert (
        indented(text)
        == '{\n  "a": 1.10,\n  "a": [],\n  "b": [\n    12345678901234567890,\n    "x, {y}\\u00fc"\n  ]\n}'
    )


@pytest.mark.parametrize("text", ["a, {b}", '{"cut": [1,', '"text"', "[" * 900 + "]" * 900, "[" * 100_000])
def test_what_is_no_json_or_too_deep_is_left_as_it_is(text: str) -> None:
    assert indented(text) == text
    assert text.strip('"')[:LONGEST_MESSAGE] in "".join(error_of(text))
