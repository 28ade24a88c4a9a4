"""An empty stand-in for the package erlpack, which Oban imports, and which cannot be installed without a compiler.

Oban calls it only to record a job's result, which the shop does not do.
"""
