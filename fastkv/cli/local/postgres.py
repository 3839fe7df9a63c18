"""What `fastkv cluster up --postgres` makes of a connection string."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from fastkv.errors import ConfigError

PASSWORD_FILE = "postgres.password"


def in_postgres(text: str, directory: Path) -> dict[str, Any]:
    """The settings that a connection string stands for. Its password gets a file that only this user can read."""
    try:
        from psycopg import ProgrammingError
        from psycopg.conninfo import conninfo_to_dict
    except ImportError as error:
        missing = f"--postgres needs more than there is: pip install 'fastkv-raft[postgres]' ({error})"
        raise ConfigError(missing) from None
    try:
        said = conninfo_to_dict(text)
    except ProgrammingError:        # its text quotes what it could not read, which may be the password
        raise ConfigError("--postgres: no connection string of PostgreSQL, such as postgresql://USER@HOST/DB") from None
    known = {"host": "host", "port": "port", "dbname": "database", "user": "user", "sslmode": "ssl_mode"}
    settings: dict[str, Any] = {key: str(said[name]) for name, key in known.items() if name in said}
    if others := said.keys() - known.keys() - {"password"}:
        raise ConfigError(f"--postgres: {', '.join(sorted(others))} cannot be set here; use the settings of libpq")
    if "password" in said:
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / PASSWORD_FILE
        path.touch(mode=0o600)
        path.write_text(str(said["password"]))
        settings["password_file"] = str(path)
    return {"engine": "postgres", "postgres": settings}
