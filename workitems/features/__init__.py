"""Optional features, one package each. They import the core, and the core does not import them."""
