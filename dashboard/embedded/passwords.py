"""Password hashing for an installation with an embedded database, which must fit into a small machine."""

from fencewatch.workitems.features.accounts.passwords import OneAtATime


class InLittleMemory(OneAtATime):
    """Argon2 hasher that needs 20 MB instead of 100 MB, and makes up for it by five times as many passes."""

    memory_cost = 20 * 1024
    time_cost = 10
