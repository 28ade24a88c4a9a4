"""The file fencewatch.env means the same to Fencewatch, a shell and python-dotenv, or it is refused."""

import random
import re
import subprocess
from pathlib import Path

import pytest
from django.core.exceptions import ImproperlyConfigured
from dotenv import dotenv_values
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.features.project import database_setup, environment_file
from fencewatch.workitems.features.project.environment_lines import HEADING

EARLIER = "# Written by `fencewatch setup`. It holds passwords and keys: keep it private.\n"
PLAIN = "FENCEWATCH_URL=https://jobs.example\nFENCEWATCH_METRICS_TOKEN=canary-7\n"
VALUES = {"FENCEWATCH_URL": "https://jobs.example", "FENCEWATCH_METRICS_TOKEN": "canary-7"}
URL = "postgresql://web:a%40b@[::1]:5432/shop?sslmode=verify-full&sslrootcert=%2Fca.pem"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    file = tmp_path / "fencewatch.env"
    file.touch(mode=0o600)
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(file))
    monkeypatch.setenv("OF_THE_PROCESS", "/srv")
    monkeypatch.delenv("canary", raising=False)
    return file


def by_shell(shell: str, file: Path) -> dict[str, str]:
    script = 'set -ae; . "$0"; env -0'
    ended = subprocess.run([shell, "-c", script, file], capture_output=True, check=True, cwd=file.parent)
    pairs = (entry.partition("=") for entry in ended.stdout.decode().split("\0"))
    return {name: value for name, _, value in pairs if name.startswith("FENCEWATCH_V")}


def written_earlier(variables: dict[str, str]) -> str:
    """The file's text as set-up wrote it up to the release fab2b3e8."""
    lines = (f'{name}="{value}"\n' if " " in value else f"{name}={value}\n" for name, value in variables.items())
    return EARLIER + "".join(lines)


def read_earlier(text: str) -> dict[str, str]:
    """The variables as that release parses them. It fails for any other line."""
    of_list, of_word = r'(FENCEWATCH_(?:OTHER_DATABASES|REPLICAS))="?([^"]*)"?', r"(FENCEWATCH_[A-Z_]+)=(\S*)"
    lines = (line.strip() for line in text.splitlines() if line.strip() and not line.startswith("#"))
    return dict((re.fullmatch(of_list, line) or re.fullmatch(of_word, line)).groups() for line in lines)


def random_values(seed: int, *, signs: str) -> dict[str, str]:
    chance = random.Random(seed)
    parts = [*signs, "a", "n", "7", "é", "HOME", "${HOME}", "[::1]", ":~/"]
    names = (f"FENCEWATCH_V{a}{b}" for a in "ABCDEFGHIJKLMNOPQRST" for b in "ABCDEFGHIJKLMNOPQRSTUVWXY")
    return {name: "".join(chance.choices(parts, k=chance.randrange(7))) for name in names}


@pytest.mark.parametrize("heading", ["", EARLIER])
@pytest.mark.parametrize(
    "text",
    [
        re.sub("=(.*)", r'="\1"', PLAIN),
        re.sub("=(.*)", r"='\1'  # it's so", PLAIN),
        PLAIN.replace("FENCEWATCH", "export FENCEWATCH"),
        PLAIN.replace("FENCEWATCH", "\t# why\n\n  FENCEWATCH"),
        PLAIN.replace("FENCEWATCH", "\ufeffFENCEWATCH"),
        PLAIN.replace("=", " = "),
        PLAIN.replace("\n", ' # "why"\n'),
        PLAIN.replace("\n", "\u00a0\n"),
        PLAIN.rstrip(),
        f"FENCEWATCH_URL=http://earlier\n{PLAIN}",
        f"#!/bin/sh\nset -a\n{PLAIN}export FENCEWATCH_URL\n",
        f'S3_KEY=$(ask me)\nmy.name=it\'s\n{PLAIN}PEM="begin\nFENCEWATCH_URL=no\nend"\n',
    ],
)
def test_the_usual_ways_to_write_a_line_mean_the_same(file, heading, text):
    file.write_text(heading + text)
    assert environment_file.read() == VALUES


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_encoding_and_line_ends_change_nothing(file, encoding):
    file.write_text(f"# Für uns\n{PLAIN}", encoding=encoding, newline="\r\n")
    assert environment_file.read() == VALUES


@pytest.mark.parametrize(
    ("spelled", "value"),
    [
        (URL, URL),
        ("amqp://a;amqp://b", "amqp://a;amqp://b"),
        ("a#b #c", "a#b"),
        ('"a #b"', "a #b"),
        (" # nothing", ""),
        ("''", ""),
        (r'"a\"b\\c\d"', r'a"b\c\d'),
        (r"'C:\new $x'", r"C:\new $x"),
        ("a$", "a$"),
        ("${BASE}/a", "/srv/base/a"),
        ('"${BASE} ${canary:-else}"', "/srv/base else"),
    ],
)
def test_a_value_is_read_as_it_is_meant(file, spelled, value):
    file.write_text(f"BASE=${{OF_THE_PROCESS}}/base\nFENCEWATCH_S3={spelled}\n")
    assert environment_file.read() == {"FENCEWATCH_S3": value}


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("FENCEWATCH_A=a$canary", "has $ or `"),
        ('FENCEWATCH_A="`canary`"', "has $ or `"),
        ("FENCEWATCH_A=$${OF_THE_PROCESS}", "has $ or `"),
        (r'FENCEWATCH_A="\${OF_THE_PROCESS}"', "backslash"),
        ("FENCEWATCH_A=${canary}", "not set"),
        ("FENCEWATCH_A=${UNCLEAR}", "not set, or not plainly"),
        (r"FENCEWATCH_A=a\canary", "backslash"),
        (r'FENCEWATCH_A="canary\n"', "backslash"),
        (r"FENCEWATCH_A='\\canary'", "in single quotes"),
        ("FENCEWATCH_A=~/canary", "full path"),
        ("FENCEWATCH_A=a canary", "a space"),
        ("FENCEWATCH_A=canary;", "semicolon"),
        ('FENCEWATCH_A="canary', "not closed"),
        ('FENCEWATCH_A="canary"#b', "whole value"),
        ('FENCEWATCH_A="canary\nFENCEWATCH_B=b"', "next line"),
        ("FENCEWATCH_A=“canary”", "typographic quotes"),
        ("FENCEWATCH_A=canary\u200b", "U+200B, zero width space"),
        ('FENCEWATCH_A="canary\0"', "U+0000"),
        ("fencewatch_a=canary", "capital letters"),
        ("FENCEWATCH_A: canary", "NAME=value"),
        ("$env:FENCEWATCH_A=canary", "NAME=value"),
        ("canary", "NAME=value"),
    ],
)
def test_a_doubtful_line_is_refused_with_its_cause_and_without_its_value(file, line, cause):
    file.write_text(f'{HEADING}\nUNCLEAR="$a\n"\n{line}\n')
    with pytest.raises(ImproperlyConfigured, match=rf"fencewatch\.env is wrong in line 4: .*{re.escape(cause)}") as no:
        environment_file.read()
    assert "canary" not in str(no.value)


@pytest.mark.parametrize(
    "text",
    ["#" * (256 * 1024 + 1), "FENCEWATCH_A=ab\n" + "FENCEWATCH_A=${FENCEWATCH_A}${FENCEWATCH_A}\n" * 60],
    ids=["as saved", "by references"],
)
def test_a_file_beyond_the_limit_is_refused(file, text):
    file.write_text(text)
    with pytest.raises(ImproperlyConfigured, match="larger than 256 KiB"):
        environment_file.read()


@pytest.mark.programs
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 20))])
def test_what_is_written_is_read_alike_by_shells_and_by_dotenv(file, seed):
    variables = random_values(seed, signs="&?$#%~;:=!*|<>(){}`'\" \t\\\u00a0\u200b“")
    environment_file.write(variables)

    assert environment_file.read() == by_shell("sh", file) == by_shell("bash", file) == variables
    by_dotenv = dotenv_values(file)
    for value in (value for name, value in variables.items() if by_dotenv.get(name) != value):
        assert "${" in value or (re.search("[$`]", value) and re.search(r"['\\]", value)), "it has a common spelling"


def test_a_value_has_quotes_only_if_it_needs_them(file):
    plain = {"FENCEWATCH_A": "postgresql://a:%40~b@[::1]:5/c?d=e#f", "FENCEWATCH_REPLICAS": "main=a/b east=c/d?e&f"}
    environment_file.write(plain)
    assert read_earlier(file.read_text()) == plain
    environment_file.write({"FENCEWATCH_A": URL, "FENCEWATCH_B": "a$b"})
    assert file.read_text().splitlines()[1:] == [f'FENCEWATCH_A="{URL}"', "FENCEWATCH_B='a$b'"]


def test_a_value_with_a_line_end_is_not_written(file):
    with pytest.raises(ImproperlyConfigured, match="cannot hold FENCEWATCH_A"):
        environment_file.write({"FENCEWATCH_A": "a\nFENCEWATCH_DEBUG=1"})
    assert file.read_text() == ""


def test_a_file_of_an_earlier_set_up_keeps_its_meaning_for_both_releases(file):
    drawn = random_values(1, signs="&?$#%~;:=!*|<>(){}`'\"\\")
    variables = {name: value for name, value in drawn.items() if not value.startswith(("'", '"'))} | {
        "FENCEWATCH_WEB_DATABASE_URL": URL,
        "FENCEWATCH_SECRET_KEY": "'quotes-and-all'",
        "FENCEWATCH_OTHER_DATABASES": "east=[::1]:5/a$b?c=d&e=f west=g/h",
    }
    file.write_text(written_earlier(variables))
    assert environment_file.read() == read_earlier(file.read_text()) == variables

    environment_file.write(variables | VALUES)
    assert environment_file.read() == read_earlier(file.read_text()) == variables | VALUES

    variables["FENCEWATCH_SECRET_KEY"] = "needs$quotes"
    environment_file.write(variables)
    assert environment_file.read() == variables


@pytest.mark.parametrize("value", ["k3y$a9(!@#%^&*", "a`b", r"a\b", "it's", 'a"b"', "~a", "a;", "$"])
def test_a_value_without_quotes_in_a_file_without_a_heading_stays_what_earlier_releases_read(file, value):
    file.write_text(f"{PLAIN}FENCEWATCH_SECRET_KEY={value}\n")
    variables = VALUES | {"FENCEWATCH_SECRET_KEY": value}
    assert environment_file.read() == read_earlier(file.read_text()) == dotenv_values(file) == variables

    environment_file.write(variables | {"FENCEWATCH_BIND": "[::1]:80"})
    assert environment_file.read() == read_earlier(file.read_text()) == variables | {"FENCEWATCH_BIND": "[::1]:80"}


@pytest.mark.parametrize("value", ['"canary', "'canary'x", "${canary}", "a canary"])
def test_a_mistake_is_refused_also_without_a_heading(file, value):
    file.write_text(f"FENCEWATCH_A={value}\n")
    with pytest.raises(ImproperlyConfigured, match="is wrong in line 1"):
        environment_file.read()


def test_whoever_puts_all_values_of_an_earlier_file_in_quotes_keeps_the_key(file):
    file.write_text(EARLIER + re.sub("=(.*)", r"='\1'", f"{PLAIN}FENCEWATCH_SECRET_KEY=a$b\n"))
    assert environment_file.read() == VALUES | {"FENCEWATCH_SECRET_KEY": "a$b"}


def test_a_second_set_up_ends_the_earlier_way_of_reading_if_no_line_needs_it(file):
    file.write_text(written_earlier(VALUES))
    environment_file.write(VALUES)
    file.write_text(file.read_text() + "FENCEWATCH_NOTICES=${OF_THE_PROCESS}/notices.toml\n")
    assert environment_file.read()["FENCEWATCH_NOTICES"] == "/srv/notices.toml"


def test_a_second_set_up_keeps_comments_and_the_lines_of_others(file):
    stays = "# ours\n\nOTHER='a\nb'\nFENCEWATCH_A=${OF_THE_PROCESS} # stays\n"
    file.write_text(f"{stays}export FENCEWATCH_B = 'old' # changes\nFENCEWATCH_C=goes")
    environment_file.write({"FENCEWATCH_A": "/srv", "FENCEWATCH_B": "new", "FENCEWATCH_D": "comes"})
    assert file.read_text() == f"{stays}export FENCEWATCH_B = new # changes\nFENCEWATCH_D=comes\n"
    assert file.stat().st_mode & 0o777 == 0o600


def test_a_line_that_refers_to_a_changed_one_keeps_its_value(file):
    file.write_text("FENCEWATCH_A=old\nFENCEWATCH_B=${FENCEWATCH_A}\n")
    environment_file.write({"FENCEWATCH_A": "new", "FENCEWATCH_B": "old"})
    assert environment_file.read() == {"FENCEWATCH_A": "new", "FENCEWATCH_B": "old"}


@pytest.mark.parametrize(
    "place",
    [
        {"host": "::1", "port": "5433"},
        {"host": "fe80::1%eth0"},
        {"host": "2001:db8::1,db2,2001:db8::2", "port": "5432,5433,5434"},
        {"host": "/run/our sockets", "port": "5433"},
        {"host": "db1", "sslmode": "verify-full", "sslrootcert": "/our certificates/a+b.pem"},
    ],
)
def test_set_up_writes_addresses_that_lead_where_the_administrator_connected(file, place):
    place = {**place, "dbname": "our shop"}
    environment_file.write(database_setup.addresses(place, {"web": "a@b/%41$"}, known={}))
    (address,) = environment_file.read().values()
    assert conninfo_to_dict(address) == {**place, "user": "fencewatch_web", "password": "a@b/%41$"}
