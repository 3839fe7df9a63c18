"""The quotas on live bytes (`usage.pyx`) of the cluster and of each database, and the databases' eviction policies.

A quota limits the bytes that may not be evicted: once they reach it, writes that add data are refused. While all live
bytes together exceed it, the leader evicts keys (`_core/redis/leader/eviction.pyx`). See docs/adr/0071.

The settings are one record in the private key space, so they are in every snapshot and backup. It has
`u8 database or CLUSTER | u8 Policy | u64 bytes or 0` for each scope that has a setting, in ascending order.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int64_t, uint8_t
from libc.string cimport memset

from fastkv._core.state.capacity.usage cimport EXPIRING, PERSISTENT, Usage

import struct

QUOTAS_KEY = b"\xff\xffq"
MAX_QUOTA_BYTES = 1 << 60
POLICY_NAMES = tuple([policy.name.lower().replace("_", "-") for policy in Policy])

cdef object SETTING = struct.Struct("<BBQ")

cdef enum:
    MIN_LAG_BYTES = 64 << 20        # more than the writes in flight, which eviction can only follow


cdef dict checked(dict settings):
    for scope, (limit, policy) in settings.items():
        if limit > MAX_QUOTA_BYTES or policy >= len(POLICY_NAMES) or policy and scope == CLUSTER:
            raise ValueError(f"invalid quota of {limit} bytes with policy {policy} for scope {scope}")
    return settings


def decode_quotas(bytes value):
    """Return (bytes, Policy) by scope from the value of the record, or from None. Raises ValueError."""
    if len(value or b"") % SETTING.size:
        raise ValueError(f"invalid quota record of {len(value)} bytes")
    return checked({scope: (limit, policy) for scope, policy, limit in SETTING.iter_unpack(value or b"")})


def encode_quotas(dict settings not None):
    """Return the value of the record for (bytes, Policy) by scope, or None if nothing is set."""
    kept = [SETTING.pack(scope, each[1], each[0]) for scope, each in sorted(checked(settings).items()) if any(each)]
    return b"".join(kept) or None


@cython.final
cdef class Quotas:
    """The applied settings, initially none."""

    def load(self, Usage usage not None, bytes value):
        """Take the settings from the value of the record, or from None, and compare them with `usage` from now on."""
        self.usage, self.any_limit, self.evicting_count = usage, False, 0
        memset(self.limits, 0, sizeof(self.limits))
        memset(self.policies, 0, sizeof(self.policies))
        for scope, (limit, policy) in decode_quotas(value).items():
            self.limits[scope], self.policies[scope] = limit, policy
            self.any_limit = self.any_limit or limit > 0
            if policy:
                self.evicting[self.evicting_count] = scope
                self.evicting_count += 1

    cdef int64_t evictable(self, int scope) noexcept:
        cdef int64_t nbytes = 0
        cdef int i
        if scope == CLUSTER:
            for i in range(self.evicting_count):
                nbytes += self.evictable(self.evicting[i])
        elif self.policies[scope] >= ALLKEYS_LRU:
            nbytes = self.usage.bytes_of(scope, EXPIRING) + self.usage.bytes_of(scope, PERSISTENT)
        elif self.policies[scope]:
            nbytes = self.usage.bytes_of(scope, EXPIRING)
        return nbytes

    cdef int64_t room(self, int scope) noexcept:
        return self.evictable(scope) - self.excess(scope) if self.limits[scope] else INT64_MAX // 2

    cdef int64_t excess(self, int scope) noexcept:
        return self.usage.used(scope) - self.limits[scope] if self.limits[scope] else -(INT64_MAX // 2)

    cdef bint refuses_growth(self, uint8_t db) noexcept:
        if self.room(db) <= 0 or self.room(CLUSTER) <= 0:
            return True
        return self.policies[db] and (is_lagging(self, db) or is_lagging(self, CLUSTER))

    @property
    def needs_eviction(self):
        """Whether a quota is exceeded, and keys may be evicted to meet it."""
        cdef int i
        for i in range(self.evicting_count):
            if max(self.excess(self.evicting[i]), self.excess(CLUSTER)) > 0 and self.evictable(self.evicting[i]):
                return True
        return False

    @property
    def settings(self):
        """(bytes or 0, name of the policy) for each scope that has a setting."""
        cdef int scope
        return {
            scope: (self.limits[scope], POLICY_NAMES[self.policies[scope]])
            for scope in range(256) if self.limits[scope] or self.policies[scope]
        }

    @property
    def full_scopes(self):
        """The scopes in which writes that add data are refused."""
        cdef int scope
        return [scope for scope in range(256) if self.room(scope) <= 0] if self.any_limit else []

    @property
    def evictable_by_db(self):
        """The live bytes that may be evicted, for each database with a policy."""
        cdef int i
        return {self.evicting[i]: self.evictable(self.evicting[i]) for i in range(self.evicting_count)}

    @property
    def evicted_by_db(self):
        """The number of evictions that this node has applied, for each database that has had any."""
        cdef int db
        return {db: self.evicted[db] for db in range(256) if self.evicted[db]}


cdef inline bint is_lagging(Quotas quotas, int scope) noexcept:
    """Return whether eviction is far behind the writers."""
    return quotas.excess(scope) > max(quotas.limits[scope] // 4, <int64_t>MIN_LAG_BYTES)
