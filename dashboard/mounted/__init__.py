"""The dashboard as a part of a host project, which includes `fencewatch.urls`. Start with view.py."""
