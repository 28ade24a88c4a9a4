"""The database backend of the dashboard's connection pools."""
