# The numbers of the wire and of the log, in one place. `codes.pyx` turns each enum into a Python IntEnum of the same
# name, so that compiled and interpreted code cannot disagree. A number is never given a second meaning.

cpdef enum Opcode:
    HELLO = 0x01
    ERROR = 0x03
    PING = 0x04
    GOODBYE = 0x05         # a clean stop: what was not answered before it was not done
    # what a client may ask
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
    LOG = 0x1A             # a page of the log, to be looked at
    ADMIN = 0x1B           # members and leadership; a peer forwards it with the same opcode
    BACKUP = 0x1C          # a part of a snapshot, to be kept elsewhere
    APPEND_VALUE = 0x1D
    GET_AND_SET = 0x1E
    GET_AND_DELETE = 0x1F
    DELETE_RANGE = 0x20
    LEASES = 0x21          # the leases there are, or one with its keys
    # what a peer may say
    RAFT = 0x40
    APPEND = 0x41
    FORWARD = 0x42
    FORWARD_REPLY = 0x43
    PEER_STATUS = 0x44
    SNAPSHOT_ASK = 0x45
    SNAPSHOT_CHUNK = 0x46
    ADMIN_REPLY = 0x47
    TRACE = 0x48           # where tracing is on: what the next FORWARD belongs to
    PUBLISH = 0x49         # a message for the Redis clients that listen to a channel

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
    REMOVED = 13           # to a peer: it was removed from the cluster
    WRONG_DISK = 14        # to a peer: the cluster knows it with another disk
    CHANGE_REFUSED = 15    # of members or leadership; nothing has changed
    WRONG_ADDRESS = 16     # to a peer: the cluster knows it at another address, and not by its disk yet
    NOT_A_NUMBER = 17      # what is stored is none, or the sum would be none
    LEASE_NOT_FOUND = 18
    WRITTEN_TWICE = 19     # a transaction would write a key twice
    # provably not done: safe to try again
    NO_LEADER = 20
    NOT_LEADER = 21        # between nodes only; never reaches a client
    OVERLOADED = 22
    NO_SPACE = 23
    SHUTTING_DOWN = 24
    SESSION_EXPIRED = 25   # this attempt was not done; an earlier one may have been
    CORRUPT_STATE = 26     # this node's state differs from the others': it serves nothing
    # a read that found no answer in time
    TIMEOUT = 30
    CURSOR_EXPIRED = 31
    COMPACTED = 32         # the changes since that revision are not kept any more
    FUTURE_REVISION = 33
    WATCH_ENDED = 34       # go on behind the revision that it names
    # may or may not have been done
    OUTCOME_UNKNOWN = 40
    # more than is possible, however often one tries; nothing was done
    TRANSACTION_TOO_LARGE = 50
    TOO_MANY_KEYS = 51
    INVALID_TTL = 52
    TOO_MANY_LEASES = 53
    TOO_MANY_WATCHES = 54
    PERMISSION_DENIED = 55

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
    ENTRY_TIME = 20        # the cluster's time; what is due by then ends
    ENTRY_RULES = 21       # who may do what
    ENTRY_AS_USER = 22     # a command that grants or names a lease, and the user who sent it

cpdef enum FrameFlag:
    RESPONSE = 0x80
    CREATED = 0x01
    FORWARDED = 0x02
    STALE = 0x04
    RESULT_DROPPED = 0x08          # a write that was done before: what it answered then was too long to be remembered

cpdef enum CommandFlag:
    COMPARE = 0x01
    WITH_LEASE = 0x02
    WITH_SESSION = 0x04
    STRICT = 0x08          # of INCR: numbers are as Redis has them

cpdef enum LeaseOp:
    GRANT = 1
    KEEP_ALIVE = 2
    REVOKE = 3

cpdef enum CompareTarget:       # what a transaction looks at
    VALUE_OF = 1
    MOD_REVISION_OF = 2
    CREATE_REVISION_OF = 3
    VERSION_OF = 4         # 0: there is no such key
    LEASE_OF = 5
    DELETION_OF = 6        # a revision behind which the key was not deleted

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
    AS_OF = 0x04           # of SCAN and, alone, of GET: a u64 at the end names the revision to look back to

cpdef enum:
    FRAME_HEADER_BYTES = 16
    ENTRY_HEADER_BYTES = 8
    COMMAND_HEADER_BYTES = 4
    RECORD_HEADER_BYTES = 32
    RESULT_BYTES = 16
    MAX_KEY_BYTES = 511    # LMDB's bound
    SESSION_ENTRY_BYTES = 8
    SESSION_WITH_ID_BYTES = 16     # the same, and the session's number
    LEASE_REQUEST_BYTES = 24
    MAX_STEPS = 25_000     # of a transaction, comparisons and nested ones included
    MAX_WRITES_WITH_RANGES = 1024     # the most that it may write if ranges are among it: each is compared with all
    MAX_DEPTH = 4          # of transactions within each other
    MAX_TXN_RESULT_BYTES = 4 << 20   # of a transaction
    MAX_KEYS_PER_ENTRY = 25_000   # a lease has, one entry deletes, and one comparison looks at no more keys than that
    MAX_BYTES_PER_ENTRY = 64 << 20   # of the records that one entry deletes by ranges: the history keeps them
    MAX_LEASES = 1_000_000
    OPEN_SESSION = 1       # the first byte of a SESSION request, and of its entry
    MAX_SESSIONS = 65536
    SESSION_WINDOW = 1024  # of a session's writes, so many of the newest are remembered

    # The protocol version that introduced each feature (docs/upgrades.md). `version.py` has the supported range.
    HELLO_RANGE_MIN_VERSION = 2           # HELLO carries a range of versions
    HELLO_RESTORED_MIN_VERSION = 2        # a peer's HELLO identifies the restore that created the node
    RESULT_VALUE_MIN_VERSION = 3          # INCR, APPEND_VALUE, GET_AND_SET and GET_AND_DELETE
    DELETE_RANGE_MIN_VERSION = 3
    TXN_MIN_VERSION = 3
    LEASE_MIN_VERSION = 3                 # leases and TTLs
    RANDOM_SESSION_ID_MIN_VERSION = 3     # a session's ID is random instead of its entry's index
    AUTH_MIN_VERSION = 3                  # ENTRY_RULES; an older node would stop at such an entry
    PUBLISH_MIN_VERSION = 3               # published messages are forwarded to the other nodes
    STRICT_INCR_MIN_VERSION = 4           # CommandFlag.STRICT
    EXPIRY_LIMIT_MIN_VERSION = 4          # ENTRY_TIME can limit the number of keys that it expires
    COMPARE_DELETION_MIN_VERSION = 5      # Compared.DELETION_OF
    LEASE_OWNER_MIN_VERSION = 6           # ENTRY_AS_USER
