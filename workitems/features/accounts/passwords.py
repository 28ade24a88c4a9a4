"""Password hashing for Fencewatch's own user accounts."""

import re
import threading

from django.contrib.auth.hashers import Argon2PasswordHasher

HASHING = threading.Lock()  # held while a password is hashed


class OneAtATime(Argon2PasswordHasher):
    """Argon2 hasher that computes one hash at a time per process, because each needs 100 MB and a CPU.

    Each hash uses one thread instead of Django's eight. On a machine with few CPUs that is just as fast, and leaves the
    other CPUs to the dashboard.
    """

    parallelism = 1

    def encode(self, password: str, salt: str) -> str:
        """Return the password's hash."""
        with HASHING:
            return super().encode(password, salt)

    def verify(self, password: str, encoded: str) -> bool:
        """Return whether `password` matches the hash `encoded`."""
        with HASHING:
            return super().verify(password, encoded)

    def must_update(self, encoded: str) -> bool:
        """Return whether the password hash `encoded` is outdated."""
        # A new hash ends the user's sessions and revokes their tokens. So one that took as much work stays, however that
        # was divided among memory, passes and threads.
        made = self.decode(encoded)
        if made["memory_cost"] * made["time_cost"] < self.memory_cost * self.time_cost:
            return True
        costs = f"$m={self.memory_cost},t={self.time_cost},p={self.parallelism}$"
        return super().must_update(re.sub(r"\$m=\d+,t=\d+,p=\d+\$", costs, encoded))
