"""Removes secrets from error messages and log lines.

Code that knows that it holds a secret leaves it out of its messages. This module covers the rest: secrets that a user
put in the wrong place, and messages of libraries that quote their input. It recognises secrets by their form only, so
that the output does not depend on what a password is.
"""

import re

HIDDEN = "***"

_SECRETS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        # A private key in PEM, and PEM in base64, as Kubernetes stores it.
        r"()-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----(?s:.*?)(?:-----END [A-Z ]{0,20}PRIVATE KEY-----|\Z)",
        r"()LS0tLS1CRUdJTi[\w+/=]*",
        # A URL's query or a connection string. Before the next pattern, because the value may contain `@`.
        r"((?:password|passwd|secret|token|api[_-]?key|[?&,](?:pass|auth))=)(?:\\?'[^\n]*'|\"[^\n]*\"|\S+)",
        # A URL's user and password, which may contain unescaped `/`, `@` or spaces. `Path` turns `://` into `:/`.
        r"(:/{1,2})(?:[^\s/:@]{0,256}:[^\n]{0,2048}|[^\s/]{1,2048})(?=@)",
        # A token of `fastkv token create`. The part before the dot is its public name.
        r"(\b[0-9a-f]{12}\.)[\w-]{16,}",
        # Redis repeats the arguments of a command that it does not know, such as HELLO 3 AUTH.
        r"(with args beginning with: )[^\n]+",
    )
]
"""Each pattern's group is kept, and the rest of the match is hidden."""


def redact(text: str) -> str:
    """Return the text with everything that looks like a secret masked."""
    for pattern in _SECRETS:
        text = pattern.sub(rf"\1{HIDDEN}", text)
    return text


def quote(value: str) -> str:
    """Quote a setting or an address for an error message, without credentials such as `user:password@`."""
    _, at, rest = redact(value).rpartition("@")
    return repr(f"{HIDDEN}@{rest}" if at else rest)
