"""Foreign job types: declared in a TOML file, and run by other programs (docs/migrate/job-types-file.md).

Start with `job_types`, which parses the file. `runner` performs their reconciliation lookups and payload checks.
"""
