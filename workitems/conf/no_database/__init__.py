"""A database backend for processes without FENCEWATCH_WEB_DATABASE_URL. Every use raises an error that says so."""
