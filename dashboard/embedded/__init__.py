"""The launcher of commands that run a PostgreSQL and a dashboard of their own. Start with attaching.py.

It needs the package extra `attach`. Each server listens on loopback only, and runs in its own session, so that Ctrl-C
reaches only the program that started it. A server ends with that program, and on Linux with the thread that started it,
so start servers from the main thread.
"""

# The embedded database of `fencewatch attach`. This name in a URL tells that fencewatch.env belongs to such a server.
LASTING_DATABASE = "fencewatch_embedded"
LITTLE_HASHERS = ["fencewatch.dashboard.embedded.passwords.InLittleMemory"]
