"""Twins: items with the same payload as an earlier one, but another operation id."""
