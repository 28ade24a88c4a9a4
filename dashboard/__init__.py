"""The Django project: the dashboard, the Celery app and the settings of the HTTP intake. Start with settings.py.

It imports `fencewatch.workitems`, never the other way round.
"""

if __name__ == "dashboard":  # the package's name in data format 1, in a checkout
    import sys
    from pathlib import Path

    sys.path.append(str(Path(__file__).parents[1] / "deploy/package"))
    from fencewatch.compat.imports import alias

    alias(__name__)
else:
    from fencewatch.compat import variables

    variables.adopt()  # before the settings, gunicorn or Celery read the environment
