"""`fencewatch watch`: a read-only dashboard for any work table, served from a local copy of its unfinished rows.

Start with `polling`, which uses `reader` to scan the table repeatedly, and `mirror` to write each scan to the copy.
"""
