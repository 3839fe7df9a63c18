"""Combines the database in a Redis URL with the options --source-db and --db."""

from dataclasses import replace

import click

from fastkv.import_export.database_choice import DatabaseChoice


def choose_for_url(choice: DatabaseChoice, db: int) -> DatabaseChoice:
    """Return the choice for a Redis URL that names a database. Raises UsageError if --source-db differs."""
    if choice.source not in (None, db):
        raise click.UsageError(f"--source-db {choice.source} conflicts with database {db} in the URL")
    return replace(choice, source=db)
