"""Old spellings: what format 1 offered under other names. docs/old-spellings.md lists them."""
