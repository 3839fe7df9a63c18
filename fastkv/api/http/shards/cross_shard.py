"""What the handlers need for a request whose keys may be on several shards."""

from collections.abc import Awaitable, Callable

from fastkv.api.http.params import Params, invalid
from fastkv.api.http.request import Context, Request
from fastkv.errors import FastKVError
from fastkv.model.shard_map import slot_of_range
from fastkv.net.peer_address import format_address
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.shards.trial import Finding, describe_client


def identity_of(request: Request) -> Identity:
    """Return the identity of an authenticated request."""
    return Identity(request.caller, request.headers.get(b"authorization", b""))


def spans_shards(context: Context, start: bytes, end: bytes) -> bool:
    """Return whether other shards may have keys in this range too."""
    return context.service.local_shard.is_partial and slot_of_range(start, end) is None


def require_shard_name(context: Context, params: Params) -> None:
    """Refuse a request of `Scope.NAMED` without the parameter `shard`, unless this cluster has all keys."""
    service = context.service
    if service.local_shard.is_partial and not params.text("shard"):
        names = ", ".join(sorted(shard["name"] for shard in service.shards.summarize() if shard["slots"]))
        each = names and f", and repeat it for each of {names}"
        invalid(f"this request would cover only shard {service.local_shard.name}: add shard=NAME{each}")


def note_range(context: Context, request: Request, finding: Finding, start: bytes, end: bytes | None) -> None:
    """Count a request for the report before the first split."""
    if (trial := context.service.trial).record is not None:
        client = describe_client(format_address(request.connection.get_extra_info("peername")), request.caller.name)
        trial.note_range(finding, start, end, client)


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
