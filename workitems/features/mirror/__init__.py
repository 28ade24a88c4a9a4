"""The mirror of a team's own work table, for `fencewatch attach` and `fencewatch watch`.

The dashboard reads a copy of the table's unfinished rows in Fencewatch's database. Start with `sync`, which keeps that
copy current, and `writes`, which repeats each action in the team's table (docs/internals/mirror.md).
"""
