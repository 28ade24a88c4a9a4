"""The search for tasks. It reads source files and imports only those that declare a task; no stored name is imported.

It covers the installed apps, the project's own packages, and the libraries that depend on Django and are no apps.
"""

import ast
import logging
import os
import re
import sys
from collections.abc import Iterator
from functools import cache
from importlib import import_module, metadata
from importlib.util import find_spec
from pathlib import Path

from django.apps import apps
from django.utils.module_loading import module_has_submodule

from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.task_backend import catalogue, frameworks
from fencewatch.workitems.jobs.registration import registry

log = logging.getLogger(__name__)

_USES_FRAMEWORK = re.compile(rb"^[ \t]*(from|import) django([._]tasks\b| import .*\btasks\b)", re.MULTILINE)
_MAY_DECLARE = re.compile(rb"^([ \t]*@[\w.]*task\b|[ \t]*\w+ = ([\w.]+\.)?task\(|.*\btask as \w)", re.MULTILINE)
_NEEDS_DJANGO = re.compile(r"django([-_]tasks)?(?![\w.-])", re.IGNORECASE)
_SKIPPED = re.compile(r"tests?|test_.*|.*_tests?|conftest|migrations|setup|manage|__main__")
_NOT_SEARCHED = frozenset({"django", "django_tasks", "fencewatch"})


def load() -> list[catalogue.TaskJob]:
    """Import all modules that declare tasks, and register the tasks' job types. Raise BadJobType for invalid options."""
    _import_all()
    return catalogue.jobs()


@cache
def _import_all() -> None:
    configs = [app for app in apps.get_app_configs() if app.name.partition(".")[0] not in _NOT_SEARCHED]
    certain = [f"{app.name}.tasks" for app in configs if module_has_submodule(app.module, "tasks")]
    registry.load(options.JOB_MODULES)
    modules = list(dict.fromkeys([*certain, *modules_with_tasks({app.name: Path(app.path) for app in configs})]))
    for name in modules:
        try:
            import_module(name)
        except BadJobType:
            raise
        except Exception as error:
            log.warning("%s cannot be imported, so its tasks do not run here", name, exc_info=error)
    # A task of another backend is unknown so far, and `using(backend=...)` may send it to this one.
    for name in (*modules, *options.JOB_MODULES):
        for value in list(vars(sys.modules.get(name, sys)).values()):
            if frameworks.of_task(value):
                catalogue.declare(value)


def modules_with_tasks(installed: dict[str, Path]) -> Iterator[str]:
    """Yield the modules whose source declares a task. `installed` has the directory of each installed app by name.

    A decorator named like `task` counts in each top-level package that imports django.tasks or its backport somewhere.
    """
    sources: dict[str, dict[str, Path]] = {}
    for name, path in (_of_libraries() | _of_project() | installed).items():
        if (package := name.partition(".")[0]) not in _NOT_SEARCHED:
            sources.setdefault(package, {}).update(_modules(name, path, installed))
    for files in sources.values():
        texts = {name: text for name, file in files.items() if b"task" in (text := _read(file))}
        if any(_USES_FRAMEWORK.search(text) for text in texts.values()):
            yield from sorted(name for name, text in texts.items() if _MAY_DECLARE.search(text) and _declares(text))


def _declares(source: bytes) -> bool:
    """Return whether a module's source uses `task` or a decorator such as `@my_task` when it is imported."""
    try:
        nodes: list[ast.AST] = [ast.parse(source)]
    except SyntaxError, ValueError:
        return True  # the import reports it
    names, called, decorators = {"task"}, set(), set()
    for node in nodes:  # it grows
        decorators |= {_last_word(one) for one in getattr(node, "decorator_list", ())}
        if isinstance(node, ast.alias) and node.name == "task":
            names.add(node.asname or "task")
        elif isinstance(node, ast.Call):
            called.add(_last_word(node))
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            nodes.extend(ast.iter_child_nodes(node))
    return bool(names & (called | decorators)) or any(name.endswith("_task") for name in decorators)


def _last_word(node: ast.AST) -> str:
    """Return `task` for the expressions `task`, `tasks.task` and `task(...)`."""
    return _last_word(node.func) if isinstance(node, ast.Call) else getattr(node, "attr", getattr(node, "id", ""))


def _of_project() -> dict[str, Path]:
    """Return the modules and packages in the current directory by name, if it is the project's."""
    here = Path.cwd()
    found = here.iterdir() if (here / "manage.py").is_file() or str(here) in sys.path else ()
    return {path.stem: path for path in found if path.suffix == ".py" or os.path.isfile(path / "__init__.py")}


def _of_libraries() -> dict[str, Path]:
    """Return the top-level modules and packages of the installed distributions that require Django, by name."""
    found = {}
    for distribution in metadata.distributions():
        if not any(_NEEDS_DJANGO.match(line) and "extra" not in line for line in distribution.requires or ()):
            continue
        files = (line.partition(",")[0] for line in (distribution.read_text("RECORD") or "").splitlines())
        for name in {file.partition("/")[0].removesuffix(".py") for file in files if file.endswith(".py")}:
            spec = find_spec(name) if name.isidentifier() and name not in _NOT_SEARCHED else None
            if spec is not None and (place := next(iter(spec.submodule_search_locations or ()), spec.origin)):
                found[name] = Path(place)
    return found


def _modules(name: str, path: Path, installed: dict[str, Path]) -> Iterator[tuple[str, Path]]:
    """Yield the name and file of each module at or below `path`, except tests and apps that are not installed."""
    last = name.rpartition(".")[2]
    if name not in installed and (not last.isidentifier() or _SKIPPED.fullmatch(last)):
        return
    if path.suffix == ".py":
        yield name.removesuffix(".__init__"), path
        return
    try:
        entries = {entry.name: entry for entry in os.scandir(path)}
    except OSError:
        return
    if name not in installed and _is_app(entries):
        return
    for file, entry in entries.items():
        is_package = entry.is_dir(follow_symlinks=False) and file not in (
            "static",
            "templates",
            "locale",
            "node_modules",
        )
        if (is_package and file != "__pycache__") or file.endswith(".py"):
            yield from _modules(f"{name}.{file.removesuffix('.py')}", Path(entry.path), installed)


def _is_app(entries: dict[str, os.DirEntry[str]]) -> bool:
    return "migrations" in entries or ("apps.py" in entries and b"AppConfig" in _read(Path(entries["apps.py"].path)))


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""
