"""The read-only dashboard of `fencewatch watch`, which shows a local copy (mirror) of an existing work table."""
