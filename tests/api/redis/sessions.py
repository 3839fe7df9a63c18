"""Stores, scans and listens through an in-process session."""

from __future__ import annotations

from tests.api.redis.conftest import Client


def heard(client: Client) -> bytes:
    client.bench.pass_time(0)
    client.settle()
    pushed, client.connection.pushed = client.connection.pushed, b""
    return pushed


def words(messages: bytes) -> list[bytes]:
    """What the messages say behind their channels."""
    return [line for kind in (b"*3", b"*4") for each in messages.split(kind)[1:] for line in [each.split(b"\r\n")[-2]]]


def store(conn: Client, keys) -> None:
    keys = list(keys)
    for at in range(0, len(keys), 500):
        assert conn("mset", *(word for key in keys[at : at + 500] for word in (key, "v"))) == "OK"


def scanned(conn: Client, *options: str, meanwhile=lambda: None) -> list[bytes]:
    cursor, found = b"0", []
    while True:
        cursor, keys = conn("scan", cursor, *options)
        found += keys
        if cursor == b"0":
            return found
        meanwhile()
