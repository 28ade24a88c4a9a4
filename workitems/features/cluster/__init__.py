"""Running on several PostgreSQL servers: shards (sharding/), tenant moves (moving/) and read replicas (replicas/).

Start with shards.py, which routes connections, then sharding/metadata_sync.py.
"""
