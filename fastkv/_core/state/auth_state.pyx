"""The replicated auth document (users, roles and tokens) and its stored form.

Each change carries the version that it was based on. Of two concurrent changes, the second therefore has no effect,
whichever leaders proposed them. The proposer detects this by comparing the document.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport PRIVATE_DB
from fastkv._core.cursor cimport load_u64
from fastkv._core.key_set cimport KeySet
from fastkv._core.state.digest cimport digest_record

import json

from fastkv._core.key_set import implied_channels
from fastkv._core.log.as_user import user_id_of

KEY = b"A"
cdef list EVERYTHING = [["", ""], ["", "", PRIVATE_DB]]
cdef dict BUILT_IN_ROLES = {"admin": {"reads": EVERYTHING, "writes": EVERYTHING}}


cdef KeySet union_of(list roles, str access):
    return KeySet([
        (each[0].encode("latin-1"), each[1].encode("latin-1"), *each[2:]) for role in roles for each in role[access]
    ])


cdef int add_implied_channels(dict role) except -1:
    for access in ("reads", "writes"):
        role[access] += implied_channels(map(tuple, role[access])).values()
    return 0


cdef class AuthState:
    """The auth document, initially empty. Its record is `u64 version | document`."""

    def __cinit__(self):
        self.document = b""

    cdef int apply_change(self, const uint8_t* body, Py_ssize_t nbytes) except -1:
        if load_u64(body) == self.version:
            self.set_document(self.version + 1, PyBytes_FromStringAndSize(<const char*>body + 8, nbytes - 8))
            self.changed = True
        return 0

    cdef int set_document(self, uint64_t version, bytes document) except -1:
        cdef bytes record = version.to_bytes(8, "little") + document
        self.version, self.document = version, document
        self.roles = None
        self.digest = digest_record(
            <const uint8_t*>PyBytes_AS_STRING(KEY), 1, <const uint8_t*>PyBytes_AS_STRING(record),
            PyBytes_GET_SIZE(record))
        return 0

    cpdef tuple permissions_of(self, uint64_t user_id):
        """Return what a user may read and write, and its `kv.auth.UserRules`. All are empty for an unknown user."""
        if self.roles is None:
            fields = json.loads(self.document or b'{"users": {}, "roles": {}}')
            self.role_names = {user_id_of(name): tuple(user["roles"]) for name, user in fields["users"].items()}
            self.permissions_by_roles = {}
            if not fields.get("explicit_channels"):
                for role in fields["roles"].values():
                    add_implied_channels(role)
            self.roles = fields["roles"] | BUILT_IN_ROLES
        names = self.role_names.get(user_id, ())
        if names not in self.permissions_by_roles:
            roles = [self.roles[name] for name in names if name in self.roles]
            rules = [] if "admin" in names else [tuple(role["commands"]) for role in roles if role.get("commands")]
            self.permissions_by_roles[names] = (union_of(roles, "reads"), union_of(roles, "writes"), tuple(rules))
        return self.permissions_by_roles[names]

    def records(self):
        """Return a list with the (key, record) pair, or an empty list if there is no document."""
        return [(KEY, self.version.to_bytes(8, "little") + self.document)] if self.version else []

    def take_changes(self):
        """Return `records()` if the document has changed since the last call, or else an empty list."""
        changed, self.changed = self.changed, False
        return self.records() if changed else []

    def load(self, pairs):
        """Load the document from (key, record) pairs. Raises ValueError if they are invalid."""
        for key, record in pairs:
            if key != KEY or len(record) < 8 or self.version:
                raise ValueError(f"invalid auth record under key {key!r}")
            self.set_document(int.from_bytes(record[:8], "little"), record[8:])
