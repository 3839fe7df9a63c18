# Constants of the wire protocol and the log. `codes.pyx` exposes each enum as a Python IntEnum of the same name, so
# compiled and interpreted code cannot disagree. A number is never reused with a different meaning.

cpdef enum Opcode:
    HELLO = 0x01
    ERROR = 0x03
    PING = 0x04
    GOODBYE = 0x05         # graceful shutdown: requests still unanswered were not executed
    # Client requests.
    GET = 0x10
    PUT = 0x11
    DELETE = 0x12
    SCAN = 0x13
    STATUS = 0x14
    INCR = 0x15
    TXN = 0x16
    WATCH = 0x17
    LEASE = 0x18           # grant, keep alive, revoke
    SESSION = 0x19
    LOG = 0x1A             # a page of the log, for inspection
    ADMIN = 0x1B           # membership and leadership; peers forward it with the same opcode
    BACKUP = 0x1C          # a part of a snapshot, for a backup
    APPEND_VALUE = 0x1D
    GET_AND_SET = 0x1E
    GET_AND_DELETE = 0x1F
    DELETE_RANGE = 0x20
    LEASES = 0x21          # list all leases, or one lease with its keys
    COMPACT = 0x22         # raise the compaction revision of the etcd API
    ADVANCE_REVISION = 0x23     # only a node itself submits this; it is not a frame
    SHARD = 0x24           # the map of the shards, and what shards request from each other
    # Peer messages.
    RAFT = 0x40
    APPEND = 0x41
    FORWARD = 0x42
    FORWARD_REPLY = 0x43
    PEER_STATUS = 0x44
    SNAPSHOT_ASK = 0x45
    SNAPSHOT_CHUNK = 0x46
    ADMIN_REPLY = 0x47
    TRACE = 0x48           # trace context of the next FORWARD, if tracing is enabled
    PUBLISH = 0x49         # a Redis pub/sub message
    EXECUTE = 0x4A         # Redis commands for the leader to execute
    EXECUTE_REPLY = 0x4B
    PEER_REQUEST = 0x4C    # about a node's Redis clients, or for its history
    PEER_REPLY = 0x4D
    RECENT_READS = 0x4E    # the keys that a follower has served, for LRU eviction
    RELAY = 0x4F           # an APPEND that one member of a site passes on to the others

cpdef enum Status:
    OK = 0
    KEY_NOT_FOUND = 1
    PRECONDITION_FAILED = 2
    INVALID_KEY = 3
    KEY_TOO_LARGE = 4
    VALUE_TOO_LARGE = 5
    INVALID_REQUEST = 6
    UNKNOWN_OPCODE = 7
    UNSUPPORTED_VERSION = 8
    FRAME_TOO_LARGE = 9
    UNAUTHENTICATED = 10
    WRONG_CLUSTER = 11
    UNSUPPORTED = 12
    REMOVED = 13           # to a peer that was removed from the cluster
    WRONG_DISK = 14        # to a peer that the cluster knows with a different disk
    CHANGE_REFUSED = 15    # membership or leadership change refused; nothing changed
    WRONG_ADDRESS = 16     # to a peer known at a different address, whose disk is not recorded yet
    NOT_A_NUMBER = 17      # the stored value is not an integer, or the sum would overflow
    LEASE_NOT_FOUND = 18
    WRITTEN_TWICE = 19     # a transaction would write the same key twice
    # Definitely not done: safe to retry.
    NO_LEADER = 20
    NOT_LEADER = 21        # between nodes only; never reaches a client
    OVERLOADED = 22
    NO_SPACE = 23
    SHUTTING_DOWN = 24
    SESSION_EXPIRED = 25   # this attempt was not done; an earlier one may have been
    CORRUPT_STATE = 26     # this node's state has diverged, so it serves no requests
    MOVED = 27             # the key's hash slot belongs to another shard
    NO_SLOTS = 28          # a restored shard serves nothing until `fastkv shard init`
    # Reads that could not be served in time.
    TIMEOUT = 30
    CURSOR_EXPIRED = 31
    COMPACTED = 32         # the history since the requested revision has been discarded
    FUTURE_REVISION = 33
    WATCH_ENDED = 34       # resume after the revision in the response
    # May or may not have been done.
    OUTCOME_UNKNOWN = 40
    # Permanent errors: nothing was done, and a retry will not help.
    TRANSACTION_TOO_LARGE = 50
    TOO_MANY_KEYS = 51
    INVALID_TTL = 52
    TOO_MANY_LEASES = 53
    TOO_MANY_WATCHES = 54
    PERMISSION_DENIED = 55
    WRONG_TYPE = 56        # the key does not hold a string
    INVALID_DATABASE = 57
    LEASE_EXISTS = 58      # the chosen lease ID is in use
    KEY_REQUIRED = 59      # the key of a write with KEEP_VALUE or KEEP_LEASE does not exist
    QUOTA_EXCEEDED = 60    # the write would add data to a database that has reached a quota
    CROSS_SLOT = 61        # on a shard, the keys of a request are in different hash slots
    SHARDED = 62           # a shard does not have this feature

cpdef enum Kind:
    NOOP = 0
    ENTRY_PUT = 1
    ENTRY_DELETE = 2
    ENTRY_INCR = 3
    ENTRY_APPEND = 4
    ENTRY_GET_AND_SET = 5
    ENTRY_GET_AND_DELETE = 6
    ENTRY_DELETE_RANGE = 7
    ENTRY_CONFIG = 16
    ENTRY_SESSION = 17
    ENTRY_LEASE = 18
    ENTRY_TXN = 19
    ENTRY_TIME = 20        # advances the cluster time and expires keys and leases
    ENTRY_RULES = 21       # replaces the auth document (users, roles and tokens)
    ENTRY_AS_USER = 22     # wraps a command that grants or uses a lease, with its user
    ENTRY_COMPACT = 23
    ENTRY_ADVANCE_REVISION = 24
    ENTRY_EFFECTS = 25     # the writes and replies of Redis commands that the leader has executed
    ENTRY_SHARDS = 26      # replaces the shard record
    ENTRY_COPY = 27        # on a standby, an entry of its source

cpdef enum FrameFlag:
    RESPONSE = 0x80
    CREATED = 0x01
    FORWARDED = 0x02
    STALE = 0x04
    RESULT_DROPPED = 0x08          # duplicate write whose original payload was too large to save
    ONE_SHARD = 0x20       # SCAN and DELETE_RANGE: other shards may have keys in the range too

cpdef enum CommandFlag:
    COMPARE = 0x01
    WITH_LEASE = 0x02
    WITH_SESSION = 0x04
    STRICT = 0x08          # INCR: parse integers by Redis's rules. LEASE: a node sets it, to renew no overdue lease
    REPLACE_TYPE = 0x08    # PUT, which has no STRICT: the key may have another type, and becomes a string
    KEEP_VALUE = 0x40      # PUT and GET_AND_SET: the key must exist, and keeps its value
    KEEP_LEASE = 0x80      # PUT and GET_AND_SET: the key must exist, and keeps its lease or deadline
    # Only a node sets these, in the log.
    TYPED = 0x10           # PUT only: the argument starts with a KeyType
    LARGE_RESULTS = 0x20   # TXN only: the limit is MAX_TXN_RESULT_BYTES instead of OLD_TXN_RESULT_BYTES

cpdef enum KeyType:
    TYPE_STRING = 0
    TYPE_LIST = 1
    TYPE_HASH = 2
    TYPE_SET = 3
    TYPE_SORTED_SET = 4
    TYPE_STREAM = 5
    TYPE_JSON = 6          # not a collection: its value is the text, which clients receive

cpdef enum LeaseOp:
    GRANT = 1
    KEEP_ALIVE = 2
    REVOKE = 3
    GRANT_WITH_ID = 4

cpdef enum CompareTarget:       # the property of a key that a transaction compares
    VALUE_OF = 1
    MOD_REVISION_OF = 2
    CREATE_REVISION_OF = 3
    VERSION_OF = 4         # 0 if the key does not exist
    LEASE_OF = 5
    DELETION_OF = 6        # a revision after which the key was not deleted

cpdef enum Relation:
    EQUAL = 0
    NOT_EQUAL = 1
    LESS = 2
    GREATER = 3

cpdef enum Consistency:
    LINEARIZABLE = 0
    LEASE_READ = 1
    STALE_READ = 2

cpdef enum ScanFlag:
    REVERSE = 0x01
    KEYS_ONLY = 0x02
    AS_OF = 0x04           # SCAN, and GET (its only flag): a trailing u64 is the revision to read at

cpdef enum:
    FRAME_HEADER_BYTES = 16
    ENTRY_HEADER_BYTES = 8
    COMMAND_HEADER_BYTES = 4
    RECORD_HEADER_BYTES = 32
    RESULT_BYTES = 16
    MAX_KEY_BYTES = 65_000          # with its database, or in a cursor, its length must fit a u16 (docs/adr/0119)
    OLD_KEY_BYTES = 4096            # the limit before protocol version 11
    MAX_SHORT_KEY_BYTES = 511       # LMDB's limit
    DEFAULT_DATABASES = 16
    PRIVATE_DB = 255                # the server's own key space; clients' databases have lower numbers
    SESSION_ENTRY_BYTES = 8
    SESSION_WITH_ID_BYTES = 16      # a session entry followed by the session ID
    LEASE_REQUEST_BYTES = 24
    TXN_ETCD_RULES = 1              # a flag in the header of the outermost transaction
    TXN_WIDE = 2                    # a flag in any header: the high halves of its counts follow

    MAX_WIDE_STEPS = 2_000_000      # the lowest limit on a transaction, including comparisons and nested steps

    # The fixed limits of the entries that were logged before the membership had limits (protocol version 9).
    MAX_STEPS = 25_000
    OLD_VALUE_BYTES = 16 << 20
    OLD_ENTRY_BYTES = 32 << 20
    MAX_KEYS_READ_PER_TXN = 100_000     # with TXN_ETCD_RULES: keys in the ranges of all scans and comparisons
    MAX_TXN_RESULT_BYTES = 20 << 20
    OLD_TXN_RESULT_BYTES = 4 << 20  # for a logged transaction without CommandFlag.LARGE_RESULTS
    MAX_KEYS_PER_ENTRY = 25_000     # keys per lease, deleted by one entry, or read by one comparison
    MAX_BYTES_PER_ENTRY = 64 << 20  # record bytes that one entry deletes by range; the history keeps them

    OLD_LEASES = 1_000_000          # the limit before MANY_LEASES_MIN_VERSION, and its minimum since
    OPEN_SESSION = 1                # first byte of a SESSION request and of its entry
    MAX_SESSIONS = 65536
    SESSION_WINDOW = 1024           # number of recent results saved per session

    # The protocol versions at which a rule changes. Those below the range in `version.py` apply to old log entries.
    SITES_MIN_VERSION = 11                # sites, and lease IDs that follow the revision's block
    MANY_LEASES_MIN_VERSION = 11          # the number of leases follows `RequestLimits`
    KEPT_TYPE_MIN_VERSION = 12            # a put changes a key's type only with CommandFlag.REPLACE_TYPE
    KEY_RETENTION_MIN_VERSION = 12        # idempotency keys are kept for a time instead of by their number
