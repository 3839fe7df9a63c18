"""What the services call in the layers above them."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from fastkv.model.shard_map import Endpoints
from fastkv.service.access.command_catalog import CommandCatalog
from fastkv.service.diagnostics.fields import Json


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceListeners:
    """None of them is called before `NodeService` is constructed."""

    on_published: Callable[[bytes, bytes, bool], object]
    """Receives a message that was published on another node: its channel, its text, and whether it was SPUBLISH."""
    on_gap: Callable[[str, int], object]
    """Receives the reason why this node has missed messages, and for how long at least the gap has been over."""
    on_tracked_forwarded: Callable[[bytes], object]
    """Receives a batch of Redis requests with clients that cache keys, before it goes to another shard."""
    on_auth_switched: Callable[[], object]
    """Called after authentication was turned on or off."""
    on_rejoin: Callable[[], None]
    """Restarts the node without its data. Raises OSError."""
    admit_reply: Callable[[int], bool]
    """Counts a large reply, or returns False if it has to wait."""
    list_nodes: Callable[[], dict[Endpoints, bool]]
    """Returns the members, the Redis primary first, and whether each is online."""
    list_clients: Callable[[], Iterable[Json]]
    client_problems: Callable[[], Iterable[str]]
    catalog: CommandCatalog
    """The Redis commands, for the rules of roles."""
