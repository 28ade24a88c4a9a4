"""Moving a tenant between shards while its work continues, and recovery after a restore. Start with move.py."""
