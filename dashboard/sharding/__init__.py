"""Cross-shard reads for the dashboard; start with fan_out.py. With a single database, they are plain reads."""
