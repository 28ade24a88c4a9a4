"""The SQL files obey the layers of the Python packages, and the import contracts notice a breach."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

import grimp
import pytest
from importlinter import configuration
from importlinter.contracts.forbidden import ForbiddenContract
from importlinter.contracts.layers import LayersContract

from fencewatch.workitems.db.guards.install import FILES

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "workitems"
CONTRACTS = {
    contract["id"]: contract
    for contract in tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    if "id" in contract
}
HEIGHT = {
    package: height
    for height, layer in enumerate(reversed(CONTRACTS["layers"]["layers"]))
    for package in layer.split(" | ")
}
HEIGHT["features"] = HEIGHT["maintenance"]  # above the core; among themselves, their SQL files have no order

# Each call into a higher layer, by caller and callee. All must be in the caller's transaction. Add none.
UPWARD = {
    ("guard_verb", "verb_may"): "The guard repeats an action's own conditions, so that no function can skip them.",
    ("guard_verb", "cancel_refusal"): "It repeats the conditions of a cancellation too.",
    ("record_changed", "asked_by"): "The audit entry of a change names its second approver.",
    ("record_enqueued", "hold_twins"): "A suspected duplicate is held before any worker can claim it.",
    ("cancel_items", "forget_original"): "A cancelled item must not make its successor a suspected duplicate.",
    ("redigest_replacements", "redigest_twins"): "A key rotation replaces every digest of an item at once.",
    ("remember_job", "join_with_retention"): "A renamed job type keeps its retention rule from its first item on.",
}

DEFINITION = re.compile(
    r"^(?:CREATE OR REPLACE FUNCTION fencewatch\.|CREATE (?:POLICY|TRIGGER) |-- name: )(\w+)", re.MULTILINE
)
PRIVILEGES = re.compile(r"^(?:GRANT|REVOKE|ALTER FUNCTION)\b[^;]*;", re.MULTILINE)


def sql_files() -> dict[str, str]:
    paths = (path for path in PACKAGE.rglob("*.sql") if path.relative_to(PACKAGE).parts[0] != "migrations")
    return {str(path.relative_to(PACKAGE)): path.read_text() for path in paths}


def upward_calls(files: Mapping[str, str]) -> set[tuple[str, str]]:
    """The calls of a function that only a higher layer defines, as (caller, callee)."""
    height = {file: HEIGHT[file.partition("/")[0]] for file in files}
    lowest: dict[str, int] = {}
    for file in sorted(FILES, key=height.__getitem__):
        for name in re.findall(r"^CREATE OR REPLACE FUNCTION fencewatch\.(\w+)", files[file], re.MULTILINE):
            lowest.setdefault(name, height[file])
    return {
        (caller, callee)
        for file, text in files.items()
        for caller, callee in _calls(file, text)
        if lowest.get(callee, 0) > height[file]
    }


def _calls(file: str, text: str) -> Iterator[tuple[str, str]]:
    parts = [file, *DEFINITION.split(PRIVILEGES.sub("", text))]
    for caller, body in zip(parts[::2], parts[1::2], strict=True):
        yield from ((caller, callee) for callee in re.findall(r"fencewatch\.(\w+)\(", re.sub(r"--.*", "", body)))


def test_sql_calls_a_higher_layer_only_in_the_listed_places() -> None:
    assert upward_calls(sql_files()) == UPWARD.keys(), "move the called function down, or the caller up"


@pytest.mark.parametrize(
    ("file", "planted", "found"),
    [
        (
            "db/guards/guard.sql",
            "CREATE OR REPLACE FUNCTION fencewatch.planted() RETURNS void AS $$ SELECT fencewatch.archive(1) $$;",
            ("planted", "archive"),
        ),
        ("protocol/protocol.sql", "-- name: planted\nSELECT fencewatch.redrive(NULL);", ("planted", "redrive")),
        (
            "db/guards/policies.sql",
            "CREATE POLICY planted ON work_item USING (fencewatch.origin() = '');",
            ("planted", "origin"),
        ),
    ],
    ids=["function", "statement", "policy"],
)
def test_a_planted_upward_call_is_found(file: str, planted: str, found: tuple[str, str]) -> None:
    files = sql_files()
    files[file] += f"\n{planted}\n"
    assert upward_calls(files) - UPWARD.keys() == {found}


def is_kept(name: str, graph: grimp.ImportGraph) -> bool:
    """Check one contract of pyproject.toml, as `make lint` does."""
    configuration.configure()
    options = {key: str(value) if isinstance(value, bool) else value for key, value in CONTRACTS[name].items()}
    session = {"root_packages": ["fencewatch"], "include_external_packages": "True"}
    kind = {"forbidden": ForbiddenContract, "layers": LayersContract}[options["type"]]
    return kind(name, session, options).check(graph, verbose=False).kept


@pytest.mark.parametrize(
    ("contract", "importer", "imported"),
    [
        ("core", "workitems.protocol.lease", "fencewatch.workitems.features.cluster.shards"),
        ("core", "workitems.db.statements", "fencewatch.workitems.features.adoption.steps"),
        ("core", "workitems.worker.attempt", "celery"),
        ("core", "workitems.queries.work.item", "fencewatch.workitems.features.readiness.board"),
        ("core", "workitems.operations.actions", "fencewatch.workitems.features.cutover.cut_over"),
        ("core", "workitems.jobs.work", "fencewatch.compat.names"),
        ("core", "workitems.worker.engine", "fencewatch.workitems.maintenance.per_shard"),  # an indirect import
        ("button", "dashboard.services.actions", "fencewatch.workitems.features.cluster.shards"),
        ("core", "workitems.mirror.writing.writes", "fencewatch.workitems.features.foreign.lookup"),
        ("layers", "workitems.mirror.sync", "fencewatch.workitems.operations.actions"),
        ("mirror", "workitems.mirror.store.mirror", "fencewatch.workitems.mirror.writing.session"),
        ("mirror", "workitems.mirror.table.table", "fencewatch.workitems.mirror.profiles.profile_file"),
        ("layers", "workitems.protocol.lease", "fencewatch.workitems.jobs.work"),
    ],
)
@pytest.mark.system
def test_a_planted_import_breaks_its_contract(contract: str, importer: str, imported: str) -> None:
    def graph() -> grimp.ImportGraph:
        return grimp.build_graph("fencewatch", include_external_packages=True, cache_dir=None)

    breached = graph()
    breached.add_import(importer=f"fencewatch.{importer}", imported=imported, line_number=1, line_contents="")
    assert (is_kept(contract, graph()), is_kept(contract, breached)) == (True, False)


def test_every_package_outside_features_is_core_or_starts_processes() -> None:
    core = {name.rpartition(".")[2] for name in CONTRACTS["core"]["source_modules"]}
    assert HEIGHT.keys() - core == {"features", "maintenance", "management", "migrations", "apps", "settings"}


def test_the_core_that_the_manual_leads_through_is_short_and_under_a_contract() -> None:
    page = (ROOT / "docs/internals/architecture.md").read_text().partition("## The core")[2].partition("###")[0]
    rows = re.findall(r"^\|[^|]*\| `(\S+/)` \| (.*) \|$", page, re.MULTILINE)
    files = [folder + name for folder, names in rows for name in re.findall(r"`(\S+)`", names)]
    assert 35 <= len(files) <= 45
    assert [file for file in files if not (ROOT / file).is_file()] == []
    mutated = {line for line in (ROOT / "tests/mutants/core.txt").read_text().split() if line.endswith(".sql")}
    assert mutated == {file for file in files if file.endswith(".sql") and "/migrations/" not in file}
    closed = tuple(f"{name}." for contract in ("core", "button") for name in CONTRACTS[contract]["source_modules"])
    modules = [f"fencewatch.{file.replace('/', '.')}" for file in files if file.endswith(".py")]
    assert [module for module in modules if not module.startswith(closed)] == []
