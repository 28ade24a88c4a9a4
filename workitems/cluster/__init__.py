"""Running on several PostgreSQL servers: shards (sharding/), tenant moves (moving/) and read replicas (replicas/).

Start with sharding/metadata_sync.py. The routing of connections to shards is in db/shards.py.
"""
