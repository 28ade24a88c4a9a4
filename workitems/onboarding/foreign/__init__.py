"""Foreign job types: a TOML file declares them for rows that other programs run. See docs/migrate/job-types-file.md."""
