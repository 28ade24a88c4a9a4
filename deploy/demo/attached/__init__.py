"""`make demo-attach`: a small shop on Oban in the middle of an incident, with `fencewatch attach` on its queue.

shop.py is the application, and knows nothing of Fencewatch. incident.sql is its past, and provider.py the systems that
it calls. __main__.py starts them all.
"""
