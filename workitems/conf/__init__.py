"""Configuration: environment variables, database aliases, broker connections and files with secrets.

Start with work_settings.py, which defines the settings, and options.py, through which code reads them.
"""
