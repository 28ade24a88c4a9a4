"""Parsing and escaping of text that users supply: files, TOML, times, CSV cells and invisible characters.

Nothing here uses the database. Start with files.py, which decodes input files.
"""
