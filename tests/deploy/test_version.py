"""A later release has a higher version, whatever form its source has. test_install.py installs each form."""

import os
import runpy
import shutil
from datetime import UTC, datetime

import pytest
from packaging.version import Version

from tests.deploy.sources import PACKAGE, PLACEHOLDER, commit, run
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs

# In order of time, across a change of the number of digits, of the time zone and of the year.
TIMES = ("2027-12-31T09:59:59Z", "2027-12-31T10:00:00Z", "2027-12-31T03:00:00-08:00", "2028-01-01T00:00:00Z")


@pytest.fixture
def source(tmp_path):
    folder = tmp_path / "source"
    for name in (PACKAGE, "workitems"):
        (folder / name).mkdir(parents=True)
    for name in (".gitattributes", PACKAGE / "version.py"):
        shutil.copy(ROOT / name, folder / name)
    (folder / PACKAGE / "commit.txt").write_text(PLACEHOLDER)
    return folder


def version_in(folder):
    return runpy.run_path(str(folder / PACKAGE / "version.py"))["__version__"]


def release(source, at):
    (source / "workitems/code.py").write_text(f"# {at}")
    return commit(source, GIT_COMMITTER_DATE=at)


def test_each_commit_has_a_higher_version_in_normal_form(source):
    versions = ["0.1.0"]
    for at in TIMES:
        release(source, at)
        versions.append(version_in(source))
    assert [str(version) for version in sorted(set(map(Version, versions)))] == versions


def test_two_commits_of_one_second_have_different_versions(source):
    release(source, TIMES[0])
    first = version_in(source)
    (source / "workitems/more.py").touch()
    release(source, TIMES[0])
    assert Version(version_in(source)) != Version(first)


def test_a_shallow_clone_a_work_tree_and_a_zip_have_the_version_of_their_commit(source, tmp_path):
    release(source, TIMES[0])
    expected = f"0.3.20271231.100000+g{release(source, TIMES[1])[:8]}"
    run("git", "clone", "--depth=1", source.as_uri(), tmp_path / "shallow")
    run("git", "worktree", "add", tmp_path / "tree", cwd=source)
    run("git", "archive", "--output", tmp_path / "source.zip", "HEAD", cwd=source)
    shutil.unpack_archive(tmp_path / "source.zip", tmp_path / "unzipped")
    assert [version_in(tmp_path / name) for name in ("shallow", "tree", "unzipped")] == [expected] * 3


@pytest.mark.parametrize("has_git", [True, False])
def test_a_copy_in_another_repository_is_dated_by_its_newest_source_file(source, monkeypatch, has_git):
    commit(source.parent, GIT_COMMITTER_DATE=TIMES[0])
    for name, year in (("code.py", 2090), ("code.pyc", 2091)):
        (source / "workitems" / name).touch()
        os.utime(source / "workitems" / name, (0, datetime(year, 1, 2, 3, 4, 5, tzinfo=UTC).timestamp()))
    if not has_git:
        monkeypatch.setenv("PATH", str(source))
    assert version_in(source).startswith("0.3.20900102.30405+copy")


def test_copies_with_fixed_file_times_differ_by_their_content(source):
    def version_with(code):
        (source / "workitems/code.py").write_text(code)
        for file in source.rglob("*"):
            os.utime(file, (0, 0))
        return Version(version_in(source))

    assert version_with("old") == version_with("old") != version_with("new")


def test_no_commit_of_this_repository_is_dated_after_the_newest():
    """After a commit with a wrong clock, later releases would have lower versions."""
    if not (ROOT / ".git").exists():
        pytest.skip("This is no clone.")
    times = [int(line.split()[0]) for line in run("git", "rev-list", "--timestamp", "HEAD", cwd=ROOT).splitlines()]
    assert times[0] == max(times), "check the clock, and commit again"
    assert (ROOT / PACKAGE / "commit.txt").read_text() == PLACEHOLDER, "a filled-in file would freeze the version"
