"""
The public surface (docs/reference/compatibility.md) as lines of text. `snapshot.txt` has all that was ever released.

A line is `kind subject`, or `kind subject: fact`. No line says where a thing is defined, and none has anything that
Python or Django add by themselves.
"""
