"""The launcher of commands that run a PostgreSQL and a dashboard of their own. Start with installation.py.

It needs the package extra `attach`. Each server listens on loopback only, and runs in its own session, so that Ctrl-C
reaches only the program that started it. On Linux the kernel stops a server when the thread that started it exits, so
start servers from the main thread.
"""
