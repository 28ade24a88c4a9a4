"""The Django project and its pages. It may import `fencewatch.workitems`, which never imports it."""

if __name__ == "dashboard":  # format 1's name, in a checkout
    import sys
    from pathlib import Path

    sys.path.append(str(Path(__file__).parents[1] / "deploy/package"))
    from fencewatch.compat.imports import alias

    alias(__name__)
else:
    from fencewatch.compat import variables

    variables.adopt()  # before the settings, gunicorn or Celery read the environment
