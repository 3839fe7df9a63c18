"""Load definitions. `put-c64x16` is puts on 64 connections with 16 requests in flight each; `c64` means `c64x1`."""

import re
from dataclasses import dataclass
from typing import Literal, Self, cast, get_args

Operation = Literal[
    "put", "get", "lease-get", "txn", "http-put", "http-get",
    "resp-set", "resp-get", "resp-hset", "resp-list", "resp-xadd", "resp-zadd", "resp-queue",
]  # fmt: skip

TRANSACTION_KEYS = 3
RESP_WRITES = {
    "resp-set-c1": "SET, one connection",
    "resp-set-c50": "SET",
    "resp-hset-c50": "HSET",
    "resp-list-c50": "LPUSH and RPOP",
    "resp-xadd-c50": "XADD",
    "resp-zadd-c50": "ZADD",
    "resp-queue-c50": "A job queue's scripts",
    "resp-set-c50x16": "SET, pipelines of 16",
    "resp-hset-c50x16": "HSET, pipelines of 16",
}
"""The writes that are compared with a replicated Valkey, and their labels."""
_LOAD = re.compile(rf"({'|'.join(get_args(Operation))})-c(\d+)(?:x(\d+))?")


@dataclass(frozen=True, slots=True)
class Load:
    """One load. `http-*` loads use a system's JSON API, `resp-*` are in `resp.py`, and the others use its fastest
    protocol.

    `get` is linearizable through a batched ReadIndex round. `lease-get` uses the leader lease in systems that have one,
    and is the same as `get` in the others. `txn` puts three keys atomically.
    """

    operation: Operation
    connections: int
    depth: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a load name. Raises ValueError if it is invalid."""
        match = _LOAD.fullmatch(text)
        if match is None:
            raise ValueError(f"invalid load {text!r}: expected a name such as put-c64x16, get-c1 or http-put-c64")
        load = cls(cast(Operation, match[1]), int(match[2]), int(match[3] or 1))
        if not (0 < load.connections <= 4096 and 0 < load.depth <= 1024):
            raise ValueError(f"invalid load {text!r}: use 1 to 4096 connections with 1 to 1024 requests in flight each")
        return load

    def __str__(self) -> str:
        return f"{self.operation}-c{self.connections}" + (f"x{self.depth}" if self.depth > 1 else "")

    @property
    def reads(self) -> bool:
        return self.operation.endswith("get")

    @property
    def over_http(self) -> bool:
        return self.operation.startswith("http")

    @property
    def over_resp(self) -> bool:
        return self.operation.startswith("resp")


@dataclass(frozen=True, slots=True)
class Data:
    """The data set: `keys` keys of 16 bytes, starting at `key-000000000000`, with values of `value_bytes`."""

    keys: int
    value_bytes: int
    is_random: bool = False
    """Whether the values of Redis commands are random bytes, which no store can compress."""

    def key(self, number: int) -> str:
        return f"key-{number:012}"

    @property
    def value(self) -> str:
        return "v" * self.value_bytes
