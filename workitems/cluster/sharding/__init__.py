"""Consistency across shards: adding a shard, and syncing users, permissions and tenants. Start with metadata_sync.py."""
