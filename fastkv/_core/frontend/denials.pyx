"""The messages of PERMISSION_DENIED on every protocol: the user, the key, and the missing permission.

A message is one line of UTF-8 with a bounded length, and is built only after a request was denied. It depends only on
the caller and the request, never on the state, so it cannot reveal the owner or the keys of another user's lease.

`caller` is a `service.access.principal.Caller`.
"""

from libc.stdint cimport UINT32_MAX, uint8_t

from fastkv._core.codes cimport CommandFlag, LeaseOp
from fastkv._core.cursor cimport Cursor, cursor_init, load_u64
from fastkv._core.frontend.acl cimport Denial
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.log.command cimport parse_command
from fastkv._core.log.txn_codec cimport (
    Compare, Step, TxnHeader, read_command_step, read_compare, read_step, read_txn_header,
)
from fastkv._core.operations cimport Argument, Command, KeyAccess, Operation, operation_by_kind

from codecs import utf_8_decode

from fastkv._core.log.as_user import command_of
from fastkv._core.log.command import prefix_end

cdef enum:
    MAX_QUOTED_BYTES = 64
    MAX_LISTED_ACTIONS = 3


cdef str quote(bytes key):
    """Quote the start of a key: as text if it is printable UTF-8, otherwise with escapes as in a bytes literal."""
    cdef bytes shown = key[:MAX_QUOTED_BYTES]
    cdef bint complete = len(shown) == len(key)
    try:
        text = utf_8_decode(shown, "strict", complete)[0]       # drops a character that the truncation splits
    except UnicodeDecodeError:
        text = None
    quoted = repr(text) if text is not None and text.isprintable() else repr(shown)[1:]
    return quoted if complete else f"{quoted}... ({len(key)} bytes)"


cdef bytes message(caller, str problem):
    cdef str user = f"user {caller.name!r}" if caller.name else "an unauthenticated client"
    if caller.revoked:
        problem += " (the user, password or token was removed, or the token has expired)"
    return f"permission denied: {user} {problem}; nothing was done".encode()


cdef bytes access_denied(caller, int access, str target, int db):
    cdef str permission = "read and write"
    if access == KeyAccess.READS:
        permission = "read"
    elif access == KeyAccess.WRITES:
        permission = "write"
    return message(caller, f"lacks {permission} permission on {target}" + (f" in database {db}" if db else ""))


def key_denied(caller, int access, bytes key not None, str noun="key", *, int db=0):
    """Return the message for a key, or another `noun` such as a channel. `access` has the missing `KeyAccess` flags."""
    return access_denied(caller, access, f"{noun} {quote(key)}", db)


def range_denied(caller, int access, bytes start not None, bytes end not None, str noun="key", *, int db=0):
    """Like `key_denied`, for the range [start, end); an empty `end` is unbounded."""
    if start and end == start + b"\0":
        return key_denied(caller, access, start, noun, db=db)
    if not end and start <= b"\0":      # no key is empty
        target = f"the range of all {noun}s"
    elif end == prefix_end(start):
        target = f"{noun} prefix {quote(start)}"
    elif not end:
        target = f"the {noun} range from {quote(start)} onward"
    else:
        target = f"the {noun} range [{quote(start)}, {quote(end)})"
    return access_denied(caller, access, target, db)


def read_denied(caller, bytes start not None, bytes end not None, int db):
    """Return the message for a read of [start, end) by another API than Redis'."""
    name = None if caller.grants is None else caller.grants.find_denied_read(start, end, db)
    return range_denied(caller, KeyAccess.READS, start, end, db=db) if name is None else equivalent_denied(caller, name)


cdef bytes equivalent_denied(caller, bytes name):
    return message(caller, f"may not run the command {name.decode().upper()}, for which this request stands")


def redis_command_denied(str user not None, bytes name not None):
    """Return the message for a Redis command. It is Redis' own, because clients match on it."""
    return b"User %b has no permissions to run the '%b' command" % (user.encode(), name)


def admin_denied(caller, str permission not None):
    """Return the message for a missing administrative permission."""
    return message(caller, f"lacks the {permission!r} permission")


def action_denied(caller, str action not None, str requirement not None):
    """Return the message for an action that depends on more than one key permission, such as "revoke lease 7"."""
    return message(caller, f"may not {action}: that requires {requirement}")


cdef bytes command_denied(caller, const Operation* operation, const Command* command, const Denial* denial):
    cdef bytes start
    if denial.equivalents:
        return equivalent_denied(caller, caller.grants.commands.find_denied_equivalent(denial.equivalents))
    if operation.argument == Argument.LEASE_REQUEST:
        return action_denied(caller, describe_lease_request(command), "write permission on at least one key")
    start = (<const char*>denial.keys.start)[:denial.keys.start_len]
    if not denial.is_range:
        return key_denied(caller, denial.missing, start, db=denial.db)
    return range_denied(
        caller, denial.missing, start, (<const char*>denial.keys.end)[:denial.keys.end_len], db=denial.db)


cdef bytes lease_denied(caller, const Operation* operation, const Command* command):
    cdef list attachments = []
    cdef list actions
    if operation.argument == Argument.LEASE_REQUEST:
        actions = [describe_lease_request(command)]
    else:       # the result does not identify which of a transaction's leases was denied
        find_attachments(operation, command, attachments)
        actions = [f"attach key {quote(key)} to lease {lease}" for key, lease in attachments[:MAX_LISTED_ACTIONS]]
        if len(attachments) > MAX_LISTED_ACTIONS:
            actions.append(f"attach one of {len(attachments) - MAX_LISTED_ACTIONS} more")
    return action_denied(
        caller, " or ".join(actions), "owning the lease, or write permission on all of its keys ('*' if it has none)")


cdef bytes entry_denied(caller, bytes body):
    cdef const Operation* operation
    cdef Command command
    cdef bytes encoded
    kind, encoded = command_of(body)
    operation = operation_by_kind(kind)
    parse_command(operation, <const uint8_t*><char*>encoded, len(encoded), UINT32_MAX, &command)
    return lease_denied(caller, operation, &command)


cdef str describe_lease_request(const Command* command):
    if command.value[0] in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID):
        return "grant a lease"
    lease = load_u64(command.value + 8)
    return f"revoke lease {lease}" if command.value[0] == LeaseOp.REVOKE else f"keep lease {lease} alive"


cdef int find_attachments(const Operation* operation, const Command* command, list found) except -1:
    """Append (key, lease ID) for each write with a lease in a valid command, in both branches of a transaction."""
    cdef Cursor cursor
    cdef TxnHeader txn_header
    cdef Compare compare
    cdef Step step
    cdef Command nested
    cdef int _
    if operation.argument != Argument.STEPS:
        if command.flags & CommandFlag.WITH_LEASE and command.lease and not command.lease & TTL_FLAG:
            found.append(((<const char*>command.key)[:command.key_len], command.lease))
        return 0
    cursor_init(&cursor, command.value, command.value_len)
    read_txn_header(&cursor, &txn_header)
    for _ in range(txn_header.compares):
        read_compare(&cursor, command.db, &compare)
    for _ in range(txn_header.then + txn_header.otherwise):
        read_step(&cursor, command.db, &step)
        operation = read_command_step(&step, &nested)
        if operation != NULL:
            find_attachments(operation, &nested, found)
    return 0
