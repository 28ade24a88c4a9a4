"""`fencewatch watch`: a read-only dashboard for any work table, served from a mirror of its unfinished rows.

Start with `polling`, which passes each scan from `reader` to `mirror`.
"""
