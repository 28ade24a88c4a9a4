"""The trends page: charts of the rollups, and the same figures as a table."""
