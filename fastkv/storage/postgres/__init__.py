"""A node's PostgreSQL mirror: `schema` and `rows` define the tables, `tables` reads them, `mirror` writes them."""
