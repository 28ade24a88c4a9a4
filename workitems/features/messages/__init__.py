"""Messaging: the intake turns broker messages and HTTP requests into work items, and the relay publishes outcomes.

Start with intake.py. message.py defines the format, loop.py consumes from the brokers in sources/, http/ serves the
HTTP intake, and relay.py sends the outbox.
"""
