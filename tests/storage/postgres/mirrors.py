"""Opens a mirrored store, and reads its rows."""

import struct
from dataclasses import replace

from fastkv.config import PostgresSettings
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.postgres.mirror import PostgresMirror
from tests.framework.cluster import eventually
from tests.storage.postgres.server import PASSWORD, Server

NOTHING = Changes(tuple)
Items = dict[bytes, bytes | None]


def record(revision: int, value: bytes = b"v") -> bytes:
    return struct.pack("<4Q", revision, revision, 1, 0) + value


def settings(server: Server, schema: str, **more: object) -> PostgresSettings:
    usual = PostgresSettings(host="127.0.0.1", port=server.port, password=PASSWORD, schema=schema)
    return replace(usual, **more)  # type: ignore[arg-type]


def opened(server: Server, name: str, *, node_id: str = "node-1", disk: int = 7, **more: object) -> PostgresMirror:
    return PostgresMirror(settings(server, name, **more), cluster="c", node_id=node_id, disk=disk)


def write(copy: PostgresMirror, before: int, after: int, changes: Items, whole: Items | None = None) -> None:
    meta = StoreMeta(after, 1, after, 0, (1 << 64) - after, b"members")
    had = Changes(lambda: (whole or {}).items())
    copy.write(replace(meta, applied_index=before), had, Changes(lambda: changes.items()), meta)


def rows(server: Server, name: str) -> dict[str, str]:
    return dict(server.ask(f"SELECT key, value FROM {name}.kv"))  # type: ignore[arg-type]


def until_released(server: Server) -> None:
    locks = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"
    eventually(lambda: not server.ask(locks), within_s=60, what="the end of the nodes' sessions")
