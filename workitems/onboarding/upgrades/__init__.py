"""The upgrade of a database of format 1 (docs/operate/upgrade-from-format-1.md). Later formats need only migrations."""
