"""The client's protocol constants. Generated from `_core/codes.pxd` by scripts/codes.py; do not edit."""

from enum import IntEnum


class _Code(IntEnum):
    """Accepts unknown numbers, as Cython's enums do: a newer node may send them."""

    @classmethod
    def _missing_(cls, value: object) -> _Code | None:
        if not isinstance(value, int):
            return None
        member = int.__new__(cls, value)
        member._name_, member._value_ = str(value), value
        return member


FRAME_HEADER_BYTES = 16
RESULT_BYTES = 16
MAX_KEY_BYTES = 65_000
PRIVATE_DB = 255
SESSION_ENTRY_BYTES = 8
LEASE_REQUEST_BYTES = 24
TXN_ETCD_RULES = 1
TXN_WIDE = 2
MAX_STEPS = 25_000
MAX_KEYS_PER_ENTRY = 25_000
OPEN_SESSION = 1
SESSION_WINDOW = 1024


class Opcode(_Code):
    """A copy of the compiled `Opcode`."""

    HELLO = 0x01
    ERROR = 0x03
    PING = 0x04
    GOODBYE = 0x05
    GET = 0x10
    PUT = 0x11
    DELETE = 0x12
    SCAN = 0x13
    STATUS = 0x14
    INCR = 0x15
    TXN = 0x16
    WATCH = 0x17
    LEASE = 0x18
    SESSION = 0x19
    LOG = 0x1A
    ADMIN = 0x1B
    BACKUP = 0x1C
    APPEND_VALUE = 0x1D
    GET_AND_SET = 0x1E
    GET_AND_DELETE = 0x1F
    DELETE_RANGE = 0x20
    LEASES = 0x21
    COMPACT = 0x22
    ADVANCE_REVISION = 0x23
    SHARD = 0x24
    RAFT = 0x40
    APPEND = 0x41
    FORWARD = 0x42
    FORWARD_REPLY = 0x43
    PEER_STATUS = 0x44
    SNAPSHOT_ASK = 0x45
    SNAPSHOT_CHUNK = 0x46
    ADMIN_REPLY = 0x47
    TRACE = 0x48
    PUBLISH = 0x49
    EXECUTE = 0x4A
    EXECUTE_REPLY = 0x4B
    PEER_REQUEST = 0x4C
    PEER_REPLY = 0x4D
    RECENT_READS = 0x4E
    RELAY = 0x4F


class Status(_Code):
    """A copy of the compiled `Status`."""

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
    REMOVED = 13
    WRONG_DISK = 14
    CHANGE_REFUSED = 15
    WRONG_ADDRESS = 16
    NOT_A_NUMBER = 17
    LEASE_NOT_FOUND = 18
    WRITTEN_TWICE = 19
    NO_LEADER = 20
    NOT_LEADER = 21
    OVERLOADED = 22
    NO_SPACE = 23
    SHUTTING_DOWN = 24
    SESSION_EXPIRED = 25
    CORRUPT_STATE = 26
    MOVED = 27
    NO_SLOTS = 28
    TIMEOUT = 30
    CURSOR_EXPIRED = 31
    COMPACTED = 32
    FUTURE_REVISION = 33
    WATCH_ENDED = 34
    OUTCOME_UNKNOWN = 40
    TRANSACTION_TOO_LARGE = 50
    TOO_MANY_KEYS = 51
    INVALID_TTL = 52
    TOO_MANY_LEASES = 53
    TOO_MANY_WATCHES = 54
    PERMISSION_DENIED = 55
    WRONG_TYPE = 56
    INVALID_DATABASE = 57
    LEASE_EXISTS = 58
    KEY_REQUIRED = 59
    QUOTA_EXCEEDED = 60
    CROSS_SLOT = 61
    SHARDED = 62


class Kind(_Code):
    """A copy of the compiled `Kind`."""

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
    ENTRY_TIME = 20
    ENTRY_RULES = 21
    ENTRY_AS_USER = 22
    ENTRY_COMPACT = 23
    ENTRY_ADVANCE_REVISION = 24
    ENTRY_EFFECTS = 25
    ENTRY_SHARDS = 26
    ENTRY_COPY = 27


class FrameFlag(_Code):
    """A copy of the compiled `FrameFlag`."""

    RESPONSE = 0x80
    CREATED = 0x01
    FORWARDED = 0x02
    STALE = 0x04
    RESULT_DROPPED = 0x08
    ONE_SHARD = 0x20


class CommandFlag(_Code):
    """A copy of the compiled `CommandFlag`."""

    COMPARE = 0x01
    WITH_LEASE = 0x02
    WITH_SESSION = 0x04
    STRICT = 0x08
    REPLACE_TYPE = 0x08
    KEEP_VALUE = 0x40
    KEEP_LEASE = 0x80
    TYPED = 0x10
    LARGE_RESULTS = 0x20


class KeyType(_Code):
    """A copy of the compiled `KeyType`."""

    TYPE_STRING = 0
    TYPE_LIST = 1
    TYPE_HASH = 2
    TYPE_SET = 3
    TYPE_SORTED_SET = 4
    TYPE_STREAM = 5
    TYPE_JSON = 6


class LeaseOp(_Code):
    """A copy of the compiled `LeaseOp`."""

    GRANT = 1
    KEEP_ALIVE = 2
    REVOKE = 3
    GRANT_WITH_ID = 4


class CompareTarget(_Code):
    """A copy of the compiled `CompareTarget`."""

    VALUE_OF = 1
    MOD_REVISION_OF = 2
    CREATE_REVISION_OF = 3
    VERSION_OF = 4
    LEASE_OF = 5
    DELETION_OF = 6


class Relation(_Code):
    """A copy of the compiled `Relation`."""

    EQUAL = 0
    NOT_EQUAL = 1
    LESS = 2
    GREATER = 3


class Consistency(_Code):
    """A copy of the compiled `Consistency`."""

    LINEARIZABLE = 0
    LEASE_READ = 1
    STALE_READ = 2


class ScanFlag(_Code):
    """A copy of the compiled `ScanFlag`."""

    REVERSE = 0x01
    KEYS_ONLY = 0x02
    AS_OF = 0x04


class Cause(_Code):
    """A copy of the compiled `Cause`."""

    CHANGED = 1
    DELETED = 2
    EXPIRED = 3
