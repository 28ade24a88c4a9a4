"""A placeholder database backend for processes without FENCEWATCH_WEB_DATABASE_URL. Any use raises an error."""
