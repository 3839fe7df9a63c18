"""Recognizes a PostgreSQL connection string in a setting that takes only one part of it."""

import re

CONNECTION_STRING_ERROR = (
    "invalid value, not shown because it may contain a password: set host, port, database and user separately, and "
    "pass the password in KV_DB_PASSWORD or storage.postgres.password_file"
)
_CREDENTIALS = re.compile(r"://|postgres(ql)?:|:.*@|(password|pwd)\s*=", re.IGNORECASE | re.DOTALL)


def may_contain_password(key: str, text: str) -> bool:
    """Return whether the value of `storage.postgres.<key>` must be rejected without being quoted.

    Accepted values appear in logs, in `/health`, and in errors from libpq and the server.
    """
    if key == "host" and "@" in text[1:] and not text.startswith("/"):
        return True
    if key == "user" and ":" in text and "@" not in text:
        return True
    return _CREDENTIALS.search(text) is not None
