"""The overview page: health problems, statistics, and waiting items grouped by cause. See views.py."""
