"""Keeps files with secrets out of git and out of container images."""

from collections.abc import Iterator
from pathlib import Path


def of_images() -> Iterator[Path]:
    """Yield the ignore files of the images that may be built from this folder, or from one above it in its repository.

    Some may not exist yet: a Dockerfile that is written later would copy this folder whole.
    """
    here = Path.cwd()
    root = next((folder for folder in (here, *here.parents) if (folder / ".git").exists()), here)
    for depth, folder in enumerate((here, *here.parents[: len(here.parts) - len(root.parts)])):
        # Podman prefers .containerignore, and Docker prefers a Dockerfile's own ignore file.
        found = {file.name for pattern in ("*.dockerignore", ".containerignore") for file in folder.glob(pattern)}
        if folder == here or any(folder.glob("Dockerfile*")) or any(folder.glob("Containerfile*")):
            found.add(".dockerignore")
        yield from (Path(*[".."] * depth, name) for name in sorted(found))


def add(file: Path, line: str) -> bool:
    """Append `line` to an ignore file, unless it has that line. Return whether it was added. Raises OSError."""
    text = file.read_bytes() if file.exists() else b""
    if line.encode() in (one.strip().removeprefix(b"/") for one in text.splitlines()):
        return False
    with file.open("ab") as opened:
        opened.write(b"\n" * (text[-1:] not in b"\n") + f"{line}\n".encode())
    return True
