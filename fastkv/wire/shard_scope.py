"""What a request covers in a sharded deployment, and that declaration for each request of the binary protocol.

HTTP routes declare theirs in `api.http.routes`, and commands with `cli.scope.shard_scope`.
"""

import enum

from fastkv.codec import Opcode


class Scope(enum.Flag):
    """What a request covers. If that depends on its arguments, it has several scopes, and marks its own response."""

    KEY = enum.auto()
    """It is executed by the shard of its keys. Another shard redirects it or, over HTTP, forwards it."""
    ALL = enum.auto()
    """It covers all shards, whichever receives it."""
    NAMED = enum.auto()
    """It covers the shard that the caller names, because one shard's result could pass for that of the whole store."""
    ONE = enum.auto()
    """It is about a node, or about one shard and its members, and says which."""
    REFUSED = enum.auto()
    """It fails on a shard, and changes nothing."""
    NO_CLUSTER = enum.auto()
    """It is a command that contacts no existing cluster."""


OPCODE_SCOPES: dict[Opcode, Scope] = {
    Opcode.GET: Scope.KEY,
    Opcode.PUT: Scope.KEY,
    Opcode.DELETE: Scope.KEY,
    Opcode.INCR: Scope.KEY,
    Opcode.APPEND_VALUE: Scope.KEY,
    Opcode.GET_AND_SET: Scope.KEY,
    Opcode.GET_AND_DELETE: Scope.KEY,
    Opcode.TXN: Scope.KEY,
    Opcode.WATCH: Scope.KEY,
    Opcode.SCAN: Scope.KEY | Scope.NAMED,           # by key if the range is within one hash tag
    Opcode.DELETE_RANGE: Scope.KEY | Scope.ALL | Scope.NAMED,
    Opcode.BACKUP: Scope.NAMED,
    Opcode.LEASE: Scope.REFUSED,
    Opcode.LEASES: Scope.ALL,                       # no shard has any
    Opcode.STATUS: Scope.ONE,
    Opcode.LOG: Scope.ONE,
    Opcode.SHARD: Scope.ONE,
    # The responses to these have a fixed layout. The response to HELLO names the shard for the whole connection.
    Opcode.HELLO: Scope.ONE,
    Opcode.PING: Scope.ONE,
    Opcode.SESSION: Scope.ONE,
    Opcode.COMPACT: Scope.ONE,                      # its argument is a revision of that shard
}
"""The scope of each opcode that a client may send, except ADMIN. A client names a shard in its HELLO."""

ADMIN_SCOPES: dict[str, Scope] = {
    "members": Scope.ONE,
    "add": Scope.ONE,
    "promote": Scope.ONE,
    "remove": Scope.ONE,
    "update": Scope.ONE,
    "transfer": Scope.ONE,
    "site_switch": Scope.ONE,
    "site_promote": Scope.ONE,
    "site_rejoin": Scope.ONE,
    "rules": Scope.ALL,
    "access": Scope.ONE,        # a shard's copy of the users may lag
    "quotas": Scope.ONE,
    "quota": Scope.NAMED,
    "defrag": Scope.ONE,
    "usage": Scope.ONE,
    "hotkeys": Scope.ONE,
    "slowlog": Scope.ONE,
    "clients": Scope.ONE,
    "settings": Scope.ONE,
    "configure": Scope.NAMED,
    "backup_saved": Scope.ONE,
    "backup_claim": Scope.ONE,
    "shard": Scope.ONE,
    "trial": Scope.ONE,
}
"""The scope of each action of ADMIN. A node refuses an action that is not listed."""
