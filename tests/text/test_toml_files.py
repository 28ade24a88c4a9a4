"""All TOML files are decoded alike, have limits, and say what is wrong where."""

import os
from pathlib import Path

import pytest

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.alerting.notifications import channels
from fencewatch.workitems.features.foreign import job_types
from fencewatch.workitems.features.messages import configuration
from fencewatch.workitems.text import files as text_file
from fencewatch.workitems.text import toml as toml_text

FILES = {
    channels.read: '[[channel]]\nname = "night"\nurls = ["json://127.0.0.1:9/"]\nstates = ["stalled"]\n',
    configuration.read: '[[source]]\nname = "refunds"\nurl = "amqp://127.0.0.1:9/"\nqueue = "refunds"\n',
    job_types.read: '[job_types.refund]\nowner = "Treasury"\n',
}
each_reader = pytest.mark.parametrize("read", FILES, ids=["notices", "messages", "job types"])


@pytest.fixture
def file(tmp_path: Path) -> Path:
    file = tmp_path / "file.toml"
    file.touch(mode=0o600)
    return file


@each_reader
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_a_byte_order_mark_and_windows_line_ends_change_nothing(read, file, encoding):
    file.write_text(FILES[read])
    clean = read(file)
    file.write_text(FILES[read], encoding=encoding, newline="\r\n")
    assert read(file) == clean


@each_reader
@pytest.mark.parametrize(
    ("line", "column", "cause"),
    [
        pytest.param("a = “canary”", 5, "Use straight quotes", id="typographic quotes"),
        pytest.param('a =\u00a0"canary"', 4, "U\\+00A0, no-break space", id="no-break space"),
        pytest.param('\u200ba = "canary"', 1, "zero width space", id="invisible character"),
        pytest.param('a = "C:\\canary"', 10, "single quotes", id="backslash"),
        pytest.param("a = " + "[" * 5_000, 69, "at most 64 levels", id="lists"),
        pytest.param("a = " + "{a=" * 5_000, 197, "at most 64 levels", id="tables"),
        pytest.param("'a'." * 5_000 + "a = 1", 256, "at most 64 levels", id="dotted key"),
        pytest.param("a = " + "9" * 5_000, 5, "at most 1,000 characters", id="number"),
        pytest.param("a = 0x" + "f" * 5_000, 5, "at most 1,000 characters", id="hexadecimal number"),
    ],
)
def test_a_fault_is_told_with_line_column_and_cause(read, file, line, column, cause):
    file.write_text(f"# ours\n{line}\n")
    with pytest.raises(FencewatchError, match=rf"line 2\b.*column {column}\. .*{cause}") as refused:
        read(file)
    assert "canary" not in str(refused.value)


@pytest.mark.parametrize("form", ['"%s\\""', "'%s'", '"""\n""%s\\"""""', "'''\n''%s'''''", "1 # %s"])
def test_texts_and_comments_do_not_count_as_nesting(form):
    line = form % ("[{." * 100 + "9" * 2_000)
    assert toml_text.parse(f"a = {line}\nb = [{'1.5, ' * 100}]\nc = {line}").keys() == {"a", "b", "c"}


@each_reader
def test_what_is_no_small_file_is_refused(read, file, tmp_path):
    os.truncate(file, 1 << 36)
    os.mkfifo(tmp_path / "pipe", 0o600)
    for path, cause in (
        (file, "is larger than (1 MiB|256 KiB)"),
        (tmp_path / "pipe", "nobody writes to"),
        (Path("/dev/zero"), "is a device"),
        (tmp_path, "Is a directory"),
    ):
        with pytest.raises(FencewatchError, match=cause):
            read(path)


def test_too_many_tables_are_refused_before_they_are_made():
    with pytest.raises(toml_text.BadToml, match="at most 50,000"):
        toml_text.parse("a.b.c.d.e.f = 1\n" * 10_001)


def test_a_pipe_is_read_like_a_file():
    reading, writing = os.pipe()
    with os.fdopen(reading), os.fdopen(writing, "w") as pipe:
        pipe.write("a = 1\r\n")
        pipe.close()
        assert text_file.read_path(Path(f"/dev/fd/{reading}"), most_bytes=1024) == "a = 1\n"


@pytest.mark.parametrize("empty", ["[]", '[""]', '""'])
@pytest.mark.parametrize("key", ["tenants", "job_types"])
@pytest.mark.parametrize("read", [channels.read, configuration.read])
def test_an_empty_list_never_means_all(read, file, key, empty):
    file.write_text(f"{FILES[read]}{key} = {empty}\n")
    with pytest.raises(FencewatchError, match=key):
        read(file)


@pytest.mark.parametrize(
    ("read", "line"),
    [
        (channels.read, 'job_types = ["billing.*\u200b"]'),
        (configuration.read, 'job_types = ["refund\u00a0"]'),
        (job_types.read, 'operation_prefix = "\u200brefund-"'),
    ],
)
def test_a_choice_of_work_with_an_invisible_character_is_refused(read, file, line):
    file.write_text(FILES[read] + line)
    with pytest.raises(FencewatchError, match="invisible character"):
        read(file)
