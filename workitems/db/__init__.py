"""Database access that all other packages share.

Start with statements.py, the SQL runner. tenancy.py administers tenants and roles. guards/ has the triggers,
policies and privileges that PostgreSQL enforces. restore/ detects restores.
"""
