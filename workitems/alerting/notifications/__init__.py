"""Notices: the owner of the next step is told what waits and what is wrong."""
