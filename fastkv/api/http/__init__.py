"""The HTTP/JSON API of a node: keys, leases, watches and cluster state.

A request passes through these modules:

* `server` listens, enforces connection limits and timeouts, and shuts down gracefully;
* `protocol` is one connection: it feeds bytes to the `parser` and writes responses in request order;
* `request` is one request and its response;
* `routes` maps paths and methods to handlers, and `auth` authenticates the client;
* `rate_limits` and `queued` make a request wait for its client's limits, and for its turn;
* `kv`, `long_poll`, `scan` and `delete_range` handle `/kv`; `txn`, `leases`, `watch`, `tree` and `console` handle
  their routes; `members` handles membership, leadership and access changes; `cluster` handles the rest;
* `params` parses keys, query parameters and conditions, `body_parser` bodies, and `txn_json` transactions;
* `ownership` recognises a request for another shard, `forwarding` sends it there, and `redirect` sends the client;
  `cross_shard` executes a request on all shards;
* `records` converts a record to JSON, and `responses` builds headers, JSON bodies and errors.

A request on a key needs no task or future. A handler passes a callback to the node (`fastkv.service.node_service`).
The callback writes the response directly to the connection, or buffers it until all earlier responses have been sent.
"""

from fastkv.api.http.server import HttpServer

__all__ = ["HttpServer"]
