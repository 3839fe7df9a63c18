"""What the handlers need for a request whose keys may be on several shards."""

from collections.abc import Awaitable, Callable

from fastkv.api.http.request import Context, Request
from fastkv.errors import FastKVError
from fastkv.model.shard_map import slot_of_range
from fastkv.net.peer_address import format_address
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.shards.trial import Finding, describe_client


def identity_of(request: Request) -> Identity:
    """Return the identity of an authenticated request."""
    return Identity(request.caller, request.headers.get(b"authorization", b""))


def note_range(context: Context, request: Request, finding: Finding, start: bytes, end: bytes | None) -> None:
    """Count a request for the report before the first split."""
    if (trial := context.service.trial).record is None:
        return
    client = describe_client(format_address(request.connection.get_extra_info("peername")), request.caller.name)
    if slot_of_range(start, end) is None:
        trial.note_range(finding, start, end, client)
    else:
        trial.note(Finding.HTTP_KEY, f"{request.method.decode()} {request.path.decode()} {client}")


def spawn[T](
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
