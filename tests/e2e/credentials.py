"""Requests with a user's credentials."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable

import fastkv
from tests.framework.cluster import Node

PASSWORD = "pass:word ü"
Call = Callable[[fastkv.Client], object]


def txn(fill: Callable[[fastkv.Transaction], object]) -> Call:
    def call(kv: fastkv.Client) -> None:
        with kv.txn() as transaction:
            fill(transaction)

    return call


def authorization(user: str) -> str:
    return "Basic " + b64encode(f"{user}:{PASSWORD}".encode()).decode()


def connected(node: Node, user: str) -> fastkv.Client:
    return fastkv.connect(node.endpoint, user=user, password=PASSWORD, connect_timeout=10)
