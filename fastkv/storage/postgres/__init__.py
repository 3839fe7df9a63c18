"""A node's store in PostgreSQL: `schema` and `rows` define the tables, `tables` reads them, `copy` writes them."""
