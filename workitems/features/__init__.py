"""Optional features, one package each. They import the core; pyproject.toml lists the few imports the other way."""
