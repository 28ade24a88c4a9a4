"""The work table, its protocol, job types and operator actions, without the dashboard's views.

Everything optional is in features/, which the core never imports. maintenance/ and management/ start processes and
commands from both. All other packages are the core: docs/internals/architecture.md leads through it.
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
