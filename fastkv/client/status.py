"""What a node's STATUS says of where the others are."""

from __future__ import annotations

import json

from fastkv.client.addresses import Address
from fastkv.client.connection import Reply
from fastkv.codec import Status
from fastkv.errors import ProtocolError, error_for


def parse_status(reply: Reply) -> tuple[str, Address | None, list[Address]]:
    """Return the leader's ID, the leader's address (None without a leader) and all node addresses from STATUS."""
    if reply.status != Status.OK:
        raise error_for(reply.status, reply.body.decode(errors="replace"))
    try:
        status = json.loads(reply.body)
        nodes = [Address.parse(node["address"]) for node in status["nodes"].values()]
        leader = status["leader"]
        if leader is None:
            return "", None, nodes
        return leader["id"], Address.parse(leader["address"]), nodes
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise ProtocolError(f"invalid status response from the server: {error!r}") from None
