"""The HTTP/JSON API of a node: keys, leases, watches and cluster state.

A request passes through these modules:

* `connection/` listens, parses requests, authenticates and limits the client, and writes responses in request order;
* `request` is one request and its response, and `routes` maps paths and methods to handlers;
* `keys/`, `admin/` and `browser/` have the handlers, and `shards/` passes a request to other shards;
* `params` parses keys, query parameters and conditions, and `body_parser` and `large_json` bodies;
* `responses` builds headers, JSON bodies and errors, and `long_values` large responses in parts.

A request on a key needs no task or future. A handler passes a callback to the node (`fastkv.service.node_service`).
The callback writes the response directly to the connection, or buffers it until all earlier responses have been sent.
"""

from fastkv.api.http.connection.server import HttpServer

__all__ = ["HttpServer"]
