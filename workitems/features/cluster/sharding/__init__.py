"""Adding shards, and syncing users, permissions and tenants between them. Start with metadata_sync.py."""
