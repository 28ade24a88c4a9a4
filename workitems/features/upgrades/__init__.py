"""The one-time upgrade of a database of the first release, data format 1 (docs/operate/upgrade-from-format-1.md).

Start with `format_1.upgrade`. Later formats need only ordinary migrations.
"""
