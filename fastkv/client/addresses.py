"""Parsing of node addresses: `host:port`, `[v6]:port`, and lists of them."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from fastkv.support.lookalikes import explain, find_lookalike
from fastkv.support.redaction import quote, redact

DEFAULT_PORT = 9001
DEFAULT_ENDPOINT = f"localhost:{DEFAULT_PORT}"
_LOOPBACK = re.compile(r"localhost\.?|::1|127(\.\d+){1,3}", re.IGNORECASE)


class Address(NamedTuple):
    """The address of a node's binary protocol port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether the host means the machine on which the address is used."""
        return bool(_LOOPBACK.fullmatch(self.host))

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse `host:port`. Raises ValueError if the text is invalid.

        The port defaults to 9001. A port without a host refers to localhost.
        """
        _reject_credentials(text)
        text = text.strip()
        if "/" in text:
            hint = "not a URL; select a database with --db or db="
            raise ValueError(f"invalid endpoint {text!r}: expected host:port, {hint}")
        if text.isascii() and text.isdigit():
            text = f"localhost:{text}"
        if text.startswith("["):
            host, bracket, rest = text[1:].partition("]")
            port = rest[1:] if rest.startswith(":") else ""
            well_formed = bool(bracket) and (not rest or bool(port))
        else:
            host, colon, port = text.partition(":")
            well_formed = not colon or bool(port)
        well_formed = well_formed and not find_lookalike(text)
        if not (well_formed and host and not host.isdigit() and (not port or (port.isascii() and port.isdigit()))):
            raise ValueError(f"invalid endpoint {text!r}: expected host:port{explain(text)}")
        number = int(port) if port else DEFAULT_PORT
        if not 0 < number < 65536:
            raise ValueError(f"invalid endpoint {text!r}: the port must be from 1 to 65535")
        return cls(host, number)


def parse_endpoints(endpoints: str | Iterable[str]) -> list[Address]:
    """Parse `"h1:p1,h2:p2"`, or a list of such strings, into unique addresses in their original order.

    Raises ValueError if an endpoint is invalid or the list is empty.
    """
    texts = [endpoints] if isinstance(endpoints, str) else list(endpoints)
    for text in texts:
        _reject_credentials(text)       # before the split: a password may contain a comma
    parts = [part for text in texts for part in _unquoted(text).split(",") if part.strip()]
    if not parts:
        raise ValueError("at least one endpoint is required, for example 'localhost:9001'")
    return list(dict.fromkeys(Address.parse(part) for part in parts))


def _reject_credentials(text: str) -> None:
    if "@" in text or redact(text) != text:
        raise ValueError(f"invalid endpoint {quote(text)}: write host:port, and pass credentials separately")


def _unquoted(text: str) -> str:
    """Strip surrounding quotes, which some readers of environment files leave in place."""
    text = text.strip()
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text
