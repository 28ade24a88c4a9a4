"""Installs and runs Fencewatch inside an existing Django project (docs/start/your-project.md).

Start with `host`, which finds and loads that project, and `database_setup`, which prepares its database.
"""
