"""A profile's mistakes show at the start, all together, each with its key."""

from pathlib import Path

import pytest

from fencewatch.workitems.mirror.profiles.mistakes import BadProfile, check_profile
from fencewatch.workitems.mirror.profiles.privileges import missing_grants
from fencewatch.workitems.mirror.profiles.profile_file import LIMIT_BYTES, read_profile
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.names import names_of
from fencewatch.workitems.mirror.table.profile import READ, WRITE, from_stored
from fencewatch.workitems.mirror.table.table import inspect
from tests.mirror.queues import LETTERS, MAILS, SALES
from tests.mirror.team import Team


@pytest.fixture
def read(tmp_path: Path):
    def read(text: str, encoding: str = "utf-8"):
        (file := tmp_path / "profile.toml").write_bytes(text.encode(encoding))
        return read_profile(str(file))

    return read


@pytest.fixture
def mistakes(source: Source, read):
    def mistakes(text: str) -> list[str]:
        with pytest.raises(BadProfile) as refusal:
            check_profile(source, *read(text), acts=True)
        return [line.strip() for line in str(refusal.value).splitlines()[1:]]

    return mistakes


@pytest.mark.parametrize(
    "text",
    [
        "a; DROP TABLE x",
        "a) OR (b",
        "a, b",
        "(a",
        "'a",
        "E'a\\'",
        '"a',
        "a /* b",
        "/* /* */ ' */ ) '",
        "$1",
        "$x$ a",
        "-- a",
    ],
)
def test_sql_that_is_not_exactly_one_expression_is_refused(text: str) -> None:
    with pytest.raises(sql_text.BadSql):
        sql_text.expression(text)


def test_rewriting_a_profiles_sql_leaves_strings_and_names_unchanged() -> None:
    kept = """f(';  --)', "t.(", E'\\')', $x$ now(), $x$, ARRAY[1,2], snow(), at.b)"""
    assert sql_text.expression(f"\n {kept} -- why; not\n /* ) */") == kept
    assert sql_text.a_moment_later(kept) == sql_text.without_alias(kept) == kept
    assert sql_text.expression("a\xa0IS\xa0'\xa0'") == "a IS '\xa0'"
    assert sql_text.set_list('A = f(1, 2), "B" = DEFAULT') == '"a" = (f(1, 2)), "B" = DEFAULT'


def test_a_profile_is_unchanged_by_windows_encodings_and_by_being_stored(read) -> None:
    profile, mistakes = read(MAILS.profile)
    assert (from_stored(profile.stored), mistakes) == (profile, [])
    for encoding in ("utf-8-sig", "utf-16"):
        assert read(MAILS.profile.replace("\n", "\r\n"), encoding)[0].fingerprint == profile.fingerprint
    with pytest.raises(CannotWatch, match="line 2: this is not valid TOML"):
        read("\ntable = mails")
    with pytest.raises(CannotWatch, match=r"profile\.toml"):
        read("#" * (LIMIT_BYTES + 1))


def test_a_file_replaces_and_uses_the_expressions_that_a_built_in_profile_defines(read) -> None:
    extends = 'extends = "symfony-messenger"\n'
    profile, mistakes = read(f"""{extends}define.queue = "'high' -- why"\nread.tenant_id = "$queue || '$queue'" """)
    assert (profile.read["tenant_id"], mistakes) == ("('high') || '$queue'", [])
    assert "coalesce(('high')" in profile.write["requeue"]
    for text, key in {
        f'{extends}define.queu = "1"': "define.queu",
        f'{extends}define.queue = "1) OR (2"': "define.queue",
        f"{extends}define = 1": "define",
        f'{extends}read.tenant_id = "$queues"': "read.tenant_id",
        'extends = "oban"\ndefine.queue = "1"': "define",
    }.items():
        assert [one.key for one in read(text)[1]] == [key]


def test_the_reference_page_names_every_key_of_a_profile() -> None:
    text = (Path(__file__).parents[3] / "docs/reference/profiles.md").read_text()
    assert [key for key in (*READ, *WRITE) if f"`{key}`" not in text] == []


def test_all_mistakes_of_a_profile_are_named_at_once(team: Team, mistakes) -> None:
    MAILS.create(team)
    team.run(f"CREATE SEQUENCE numbers; GRANT USAGE ON numbers TO {team.role}; UPDATE mails SET last_error = 'Ann'")
    found = mistakes("""
        table = "mails"
        key = ["shop"]
        late_writes = "never"
        [read]
        state = "CASE status WHEN 'failed' THEN 'dead' ELSE 'succeeded' END"
        unfinished = "status = 'queued'"
        lease_expires_at = "attempts"
        lease_owner = "lockd_by"
        tenant = "shop"
        attempts = "last_error::int"
        max_attempts = "max(attempts)"
        fence = "nextval('numbers')"
        park = "status = 'failed'"
        [write]
        park = "status = 'failed' WHERE true"
        requeue = "run_at = NULL"
        succeed = "attempts = now()"
    """)
    expected = {
        "key": "Use (id)",
        "late_writes": '"rejected while parked"',
        "read.claimable": "is missing",
        "read.unfinished": "rows that are dead",
        "read.lease_expires_at": "has the type integer, but must be a timestamp",
        "read.lease_owner": "t.locked_by",
        "read.tenant": "Did you mean tenant_id?",
        "read.attempts": "InvalidTextRepresentation",
        "read.max_attempts": "aggregate",
        "read.fence": "read-only",
        "read.park": "belongs under [write]",
        "write.park": "syntax error",
        "write.requeue": "sets run_at to NULL",
        "write.succeed": "is of type integer",
        "write.park, write.requeue, write.succeed": "GRANT UPDATE (status, attempts, run_at) ON public.mails",
    }
    causes = dict(line.split("  -- ")[::-1] if line.startswith("GRANT") else line.split(": ", 1) for line in found)
    assert {
        key: expected[key] if expected.get(key, "?!") in cause else cause for key, cause in causes.items()
    } == expected
    assert "Ann" not in "".join(found)


def test_a_write_to_the_payload_and_a_time_without_a_zone_are_mistakes(team: Team, mistakes) -> None:
    team.run(f"{MAILS.schema}; {SALES.schema}")
    assert mistakes(MAILS.profile.replace("run_at = now()", "payload = '1'"))[0].startswith(
        "write.requeue: sets payload"
    )
    assert mistakes(SALES.profile)[0].startswith("read.lease_expires_at: leaseExpiresAt has no time zone")


def test_the_grants_that_a_refusal_prints_are_all_that_a_role_needs(team: Team, source: Source, read, mistakes) -> None:
    LETTERS.create(team)
    team.run(f"REVOKE ALL ON letters, lanes FROM {team.role}")
    found = mistakes(LETTERS.profile)
    assert [line.partition("-- ")[2] for line in found] == [
        "table",
        "read.state",
        "write.park, write.requeue, write.succeed",
    ]
    team.run("\n".join(found))
    table = check_profile(source, *read(LETTERS.profile), acts=True)
    assert (table.read_only, missing_grants(source, table)) == ("", ({}, {}))


@pytest.mark.parametrize(
    ("columns", "cause"),
    [
        (["fence=attempts"], "the fence attempts also counts the attempts"),
        (["fence=attempts", "attempts="], "the fence attempts also counts the attempts"),
        (["outcome_code=payload_ref"], "payload_ref is both outcome_code and payload_ref"),
    ],
)
def test_a_mapping_that_would_do_harm_is_read_only(team: Team, source: Source, columns: list[str], cause: str) -> None:
    team.run(f"GRANT UPDATE ON work_item TO {team.role}")
    assert inspect(source, names_of("work_item")).read_only == ""
    assert inspect(source, names_of("work_item", columns=columns)).read_only.startswith(cause)
