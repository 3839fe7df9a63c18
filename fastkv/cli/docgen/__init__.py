"""Generates reference documentation from the code, so that it stays current.

* `model`: every command as plain data
* `roff`: the man page; `markdown`: docs/cli.md; `config_tables`: the tables of docs/configuration.md
"""
