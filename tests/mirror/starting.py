"""Starts of `fencewatch attach`: its checks in this process, and the real command."""

import re
from argparse import ArgumentParser
from typing import Any

import pytest

from fencewatch.dashboard.embedded.their_table import Checked, Given, add_mapping_options
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url
from tests.mirror.team import Team


def given(*words: str) -> Given:
    parser = ArgumentParser()
    parser.add_argument("--url")
    add_mapping_options(parser)
    return Given.parse("attach", vars(parser.parse_args(words)), others=["url"])


def start(team: Team, *words: str, **more: Any) -> Checked:
    return given("--url", team.url, *words).check(parse_url(team.url), **{"acts": True, **more})


def refusal(team: Team, *words: str, **more: Any) -> str:
    with pytest.raises(CannotWatch) as refused:
        start(team, *words, **more)
    return str(refused.value)


def grant_as_printed(team: Team, schema: str, *words: str) -> str:
    """Revoke the role's privileges in `schema`, then run and return the statements that a refused start prints."""
    team.run(f"REVOKE ALL ON ALL TABLES IN SCHEMA {schema} FROM {team.role}")
    team.run(f"REVOKE ALL ON SCHEMA {schema} FROM {team.role}")
    team.run(printed := refusal(team, *words).partition("\n")[2])
    assert not re.search("GRANT|POLICY|read-only|Warning", " ".join(start(team, *words).notes))
    return printed
