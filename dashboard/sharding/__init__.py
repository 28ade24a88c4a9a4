"""One dashboard across several databases. With one database, nothing here asks or changes anything."""
