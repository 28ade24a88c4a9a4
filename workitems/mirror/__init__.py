"""The mirror of a team's own work table, for `fencewatch attach` and `fencewatch watch` (docs/internals/mirror.md).

The dashboard reads a copy of the table's unfinished rows in Fencewatch's database. Start with `sync`, the keeper's loop
that keeps this copy current. Each package imports only from those after it: `counting`, `writing`, `store`,
`scanning` and `profiles`, `table`.
"""
