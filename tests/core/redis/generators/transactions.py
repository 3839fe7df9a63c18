"""The commands of random transactions. `{}` stands for a key."""


ON_KEYS = [
    "set {} 1", "set {} x ex 100000", "setnx {} 2", "incr {}", "append {} 1", "get {}", "del {}", "rename {} a",
    "move {} 1", "copy {} b db 1 replace", "persist {}", "rpush {} x", "watch {}", "watch {}", "dbsize",
]  # fmt: skip
ON_SESSION = ["select 0", "select 1", "select 16", "ping", "publish c m", "client getname", "unwatch", "flushdb"]
INVALID = ["get", "odd", "multi odd", "exec odd", "discard odd"]
COMMANDS = [*ON_KEYS * 4, *ON_SESSION * 2, *INVALID, *["multi", "multi", "exec", "EXEC"] * 7, "discard", "discard"]
