"""The job queue itself: its tables, protocol, job types and operator queries, without the dashboard's views."""

if __name__ == "workitems":  # format 1's name, in a checkout
    import sys
    from pathlib import Path

    sys.path.append(str(Path(__file__).parents[1] / "deploy/package"))
    from fencewatch.compat.imports import alias

    alias(__name__)
else:
    from fencewatch.compat import moved

    moved.install()
