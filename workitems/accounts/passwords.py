"""Passwords of people who have their accounts here: how they are hashed."""

import re
import threading

from django.contrib.auth.hashers import Argon2PasswordHasher

HASHING = threading.Lock()  # held while a password is hashed


class OneAtATime(Argon2PasswordHasher):
    """Argon2 with one hash at a time in each process, because each needs 100 MB and a processor.

    With few processors, one thread takes no longer than Django's eight, and leaves the other processors to the pages.
    """

    parallelism = 1

    def encode(self, password: str, salt: str) -> str:
        """The hash to store."""
        with HASHING:
            return super().encode(password, salt)

    def verify(self, password: str, encoded: str) -> bool:
        """Whether this is the password."""
        with HASHING:
            return super().verify(password, encoded)

    def must_update(self, encoded: str) -> bool:
        """Whether the hash is weaker than today's. More threads are no reason: a new hash ends the person's tokens."""
        return super().must_update(re.sub(r",p=\d+\$", f",p={self.parallelism}$", encoded))
