"""The visitor's side of invitations and other one-time links. The administrator's is in pages/people/links.py."""
