"""The HTTP face of a node: keys and the cluster's state for people, scripts and whatever speaks JSON.

How a request goes through the package, and where to read on:

* `server` listens, limits the number of connections and their time, and closes gracefully;
* `protocol` is one connection: it has the `reader` cut its bytes into `events`, and writes answers in order;
* `request` is one request and its answer;
* `routes` is the table of paths and methods;
* `kv`, `in_place`, `waiting`, `listing` and `removal` handle `/kv`, `txn` transactions, `leases` leases, `watch`
  watches, `members` changes of members and leader, `console` the console, and `cluster` all the rest;
* `params` reads keys, query parameters and conditions, `steps` transactions;
* `records` says what is shown of a key, `responses` writes heads, JSON and errors.

No task and no future is made for a request. A handler hands a callback to the node (`fastkv.service.interface`), and the
callback writes the answer straight into the connection, or keeps it until the answers before it are out.
"""

from fastkv.api.http.server import HttpServer

__all__ = ["HttpServer"]
