"""The pages of `fencewatch watch`: the usual ones on a mirror, without actions."""
