"""The work table, its protocol, job types and operator actions, without the dashboard's views.

Everything optional is in features/. The core imports it only where pyproject.toml lists an exception. maintenance/ and
management/ start processes and commands from both. The rest is the core: see docs/internals/architecture.md.
"""

if __name__ == "workitems":  # format 1's name, in a checkout
    import sys
    from pathlib import Path

    sys.path.append(str(Path(__file__).parents[1] / "deploy/package"))
    from fencewatch.compat.imports import alias

    alias(__name__)
else:
    from fencewatch.compat import moved, names

    moved.install()
    names.install()
