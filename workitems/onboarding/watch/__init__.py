"""`fencewatch watch`: a read-only dashboard for any work table, served from a local copy of its unfinished rows.

Start with `polling`. It has `reader` scan the table repeatedly, and `mirror` write each scan to the copy.
"""
