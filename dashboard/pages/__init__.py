"""The dashboard's pages: one package per feature, with its views, forms and URLs. Start with `work` and `common`."""

from fencewatch.dashboard.routing import converters  # noqa: F401  # each feature's urls.py needs them registered
