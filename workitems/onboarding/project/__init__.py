"""Project: Fencewatch inside the Django project of somebody else. It finds that project, joins it, and sets it up."""
