"""What the handlers need to execute a request on other shards."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from fastkv.api.http.request import Context, Request
from fastkv.errors import FastKVError
from fastkv.service.cross_shard.identity import Identity

T = TypeVar("T")


def identity_of(request: Request) -> Identity:
    """Return the identity of an authenticated request."""
    return Identity(request.caller, request.headers.get(b"authorization", b""))


def spawn(
    context: Context, request: Request, work: Awaitable[T], finish: Callable[[Request, T | FastKVError], None]
) -> None:
    """Await `work` in the background, and pass its result or its error to `finish`."""
    done = request.callback(finish)

    async def run() -> None:
        try:
            result = await work
        except FastKVError as error:
            done(error)
        except Exception:
            request.fail_internal()
        else:
            done(result)

    context.service.peers.spawn(run())
