"""URL helpers: path converters, the page that each form belongs to (actions.py), and per-shard URLs (shards.py)."""
