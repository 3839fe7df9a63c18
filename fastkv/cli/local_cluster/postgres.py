"""Converts the connection string of `fastkv cluster up --postgres` to storage settings."""

import re
from pathlib import Path
from typing import Any

from fastkv.config.postgres import may_contain_password
from fastkv.errors import ConfigError

PASSWORD_FILE = "postgres.password"
INVALID = (
    "--postgres: invalid connection string, not shown because it may contain a password. Use the form that --help "
    "shows, percent-encode special characters, and pass the password in KV_DB_PASSWORD"
)
_AT_IN_PATH = re.compile(r"postgres(ql)?://[^/?]*/[^?]*@")
"""An unencoded `/` in a password ends the host, and libpq treats the rest of the password as the database."""


def postgres_settings(text: str, directory: Path) -> dict[str, Any]:
    """Return the settings for a connection string. Any password is written to a file that only this user can read."""
    try:
        from psycopg import ProgrammingError
        from psycopg.conninfo import conninfo_to_dict
    except ImportError as error:
        missing = f"--postgres requires psycopg: run `pip install 'psycopg[binary]>=3.1,<4'` ({error})"
        raise ConfigError(missing) from None
    try:
        fields = conninfo_to_dict(text)
    except (ProgrammingError, UnicodeError):        # their messages quote the input
        raise ConfigError(INVALID) from None
    known = {"host": "host", "port": "port", "dbname": "database", "user": "user", "sslmode": "ssl_mode"}
    settings: dict[str, Any] = {key: str(fields[name]) for name, key in known.items() if name in fields}
    # libpq accepts many malformed strings, and then has parts of the password in other fields, which errors show.
    misread = _AT_IN_PATH.match(text) or not settings.get("port", "0").isdecimal()
    if misread or any(may_contain_password(key, value) for key, value in settings.items()):
        raise ConfigError(INVALID)
    if others := fields.keys() - known.keys() - {"password"}:
        raise ConfigError(f"--postgres: {', '.join(sorted(others))} cannot be set here; use the settings of libpq")
    if "password" in fields:
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / PASSWORD_FILE
        path.touch(mode=0o600)
        path.write_text(str(fields["password"]), encoding="utf-8")
        settings["password_file"] = str(path)
    return {"engine": "postgres", "postgres": settings}
