"""`fencewatch worker --reload`: a parent process that restarts the worker when its code changes.

Django's `run_with_reloader` exits in the middle of a job, so only its watcher is used. The parent never imports the
project, and so survives any error in it. The worker's processes append the names of their files to a list for it.
"""

import os
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from threading import Thread

from django.apps import apps
from django.utils import autoreload

from fencewatch.workitems.maintenance.supervisor import Program, catch_stop_signals, start

BAD_USAGE = 2  # argparse's exit status
_LIST = "_FENCEWATCH_RELOAD_LIST"
_DISCOVERED = ("jobs.py", "jobs/__init__.py", "tasks.py", "tasks/__init__.py")  # an app may get them later
_POLL_SECONDS = 0.5

_listed: set[Path] = set()


def is_watched() -> bool:
    """Return whether this process runs under `worker --reload`."""
    return _LIST in os.environ


def supervise(*files: Path) -> int:
    """Run this command line in a child, and again after each change of its code or of `files`. Return its status."""
    stopped = catch_stop_signals()
    python, *arguments = map(str, autoreload.get_child_arguments())
    command = [python, *["-P"] * sys.flags.safe_path, *arguments]
    with NamedTemporaryFile(prefix="fencewatch-reload-") as names:
        changes = Changes(Path(names.name), files)
        status, is_first = 0, True
        while not stopped:
            autoreload.ensure_echo_on()
            changes.reset()
            worker = start(Program(command, {**os.environ, _LIST: names.name}))
            is_changed = _await_change(changes, stopped, worker)
            status = _stop(worker, stopped)
            if status == BAD_USAGE and is_first:
                break
            if not (is_changed or stopped):
                _tell(f"The worker ended ({worker.returncode}). It starts again when you save one of its files.")
                _await_change(changes, stopped)
            is_first = False
    return status


def _await_change(changes: Changes, stopped: list[int], worker: subprocess.Popen[bytes] | None = None) -> bool:
    """Return True when a file has changed, or False at a stop signal or the end of `worker`."""
    while not stopped and (worker is None or worker.poll() is None):
        if changed := changes.find():
            _tell(f"{changed[0]} changed. The worker restarts once its running jobs have finished.")
            return True
        time.sleep(_POLL_SECONDS)
    return False


def _stop(worker: subprocess.Popen[bytes], stopped: list[int]) -> int:
    """Stop the worker, and return its exit status. During a reload too, only the user's second signal ends its jobs."""
    sent = 0
    while worker.poll() is None:
        if sent < max(1, len(stopped)):
            worker.terminate()
            sent += 1
        time.sleep(0.1)
    with suppress(ProcessLookupError, PermissionError):  # a worker that crashed has not stopped its rescuers
        os.killpg(worker.pid, signal.SIGTERM)
    return 0 if worker.returncode == -signal.SIGTERM else abs(worker.returncode)  # it was still starting


def _tell(sentence: str) -> None:
    with suppress(OSError):
        sys.stderr.write(f"{sentence}\n")


def _now() -> float:
    return time.time()  # noqa: TID251 - it is compared with the times of files


class Changes:
    """The parent's watcher of `files`, and of those listed in the file `names`. They need not exist."""

    def __init__(self, names: Path, files: Iterable[Path] = ()) -> None:
        self._names, self._read = names, 0
        self._watcher = autoreload.StatReloader()
        self._watcher.extra_files.update(files)
        self._times: dict[Path, float | None] = {}
        self._since = _now()

    def reset(self) -> None:
        """Forget the changes so far, because a worker is about to load the files."""
        self._since = _now()
        self.find()

    def find(self) -> list[Path]:
        """Return the files that were saved, created or deleted since the last call."""
        with self._names.open("rb") as file:
            file.seek(self._read)
            *names, unfinished = file.read().split(b"\0")
            self._read = file.tell() - len(unfinished)
        self._watcher.extra_files.update(Path(os.fsdecode(name)) for name in names)
        before = self._times
        self._times = dict.fromkeys(self._watcher.extra_files) | dict(self._watcher.snapshot_files())
        # A file that is new to the list may have been saved after the worker imported it.
        return [
            path
            for path, saved in self._times.items()
            if (saved != before[path] if path in before else self._since < (saved or 0) <= _now())
        ]


class _InWorker(autoreload.StatReloader):
    """The worker's watcher. It leaves modules to the parent, and has Django refresh templates and translations."""

    def watched_files(self, include_globs: bool = True) -> Iterator[Path]:
        modules: set[Path] = set()
        with suppress(KeyError):  # a job's import failed meanwhile, and its module is gone
            modules = autoreload.iter_all_python_module_files()
        _list(modules | self.extra_files)
        for directory, patterns in self.directory_globs.items():
            for pattern in patterns:
                yield from directory.glob(pattern)

    def notify_file_changed(self, path: str | os.PathLike[str]) -> None:
        if not any(is_handled for _, is_handled in autoreload.file_changed.send(sender=self, file_path=path)):
            _list([Path(path)])


def watch() -> None:
    """Under `--reload`, keep the parent informed of this worker's files, since jobs may import more."""
    if is_watched():
        _list(_job_files())
        watcher = _InWorker()
        autoreload.autoreload_started.send_robust(sender=watcher)
        Thread(target=watcher.run_loop, name="reload", daemon=True).start()


@contextmanager
def listing_failed_files() -> Iterator[None]:
    """Under `--reload`, tell the parent in which files an error of the block may be mended."""
    try:
        yield
    except BaseException as error:
        if is_watched():
            _list([*autoreload.iter_all_python_module_files(), *_job_files(), *_files_of(error)])
        raise


def _job_files() -> list[Path]:
    return [Path(app.path, name) for app in apps.app_configs.values() for name in _DISCOVERED]


def _files_of(error: BaseException | None) -> Iterator[Path]:
    """Yield the files that an error and its causes name. A module whose import failed is not in `sys.modules`."""
    while error is not None:
        yield from (Path(frame.f_code.co_filename) for frame, _ in traceback.walk_tb(error.__traceback__))
        if isinstance(error, SyntaxError) and error.filename:
            yield Path(error.filename)
        if isinstance(error, ModuleNotFoundError) and error.name:
            module = error.name.replace(".", "/")
            yield from (Path(folder, module + end) for folder in sys.path for end in (".py", "/__init__.py"))
        error = error.__context__


def _list(files: Iterable[Path]) -> None:
    if new := set(files) - _listed:
        _listed.update(new)
        with open(os.environ[_LIST], "ab", buffering=0) as names:  # one write, since each shard has a process
            names.write(b"".join(bytes(file.absolute()) + b"\0" for file in new))
