"""Foreign job types: declared in a TOML file, and run by other programs (docs/migrate/job-types-file.md).

Start with `job_types`, which parses the file. `runner` reconciles their unknown items and checks their payloads.
"""
