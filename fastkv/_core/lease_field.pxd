# The lease field of records and requests. Header only.
#
# A record's lease field is 0 (no expiry), a lease ID, or TTL_FLAG combined with the deadline.
# Deadlines are Unix times in milliseconds, measured by the cluster time that log entries carry.

from libc.stdint cimport uint64_t


cdef extern from *:
    """
    /* Top bit of a lease field. The other bits are a deadline in a record, and a TTL in ms in a request. */
    #define FASTKV_TTL_FLAG (1ULL << 63)
    /* In a request, together with TTL_FLAG: the other bits are an absolute deadline. */
    #define FASTKV_ABSOLUTE_FLAG (1ULL << 62)
    #define FASTKV_MAX_DEADLINE_MS 253402300799999ULL  /* the end of the year 9999 */
    #define FASTKV_MAX_TTL_MS 3162240000000ULL      /* a hundred years */
    """
    const uint64_t TTL_FLAG "FASTKV_TTL_FLAG"
    const uint64_t ABSOLUTE_FLAG "FASTKV_ABSOLUTE_FLAG"
    const uint64_t MAX_DEADLINE_MS "FASTKV_MAX_DEADLINE_MS"
    const uint64_t MAX_TTL_MS "FASTKV_MAX_TTL_MS"


cdef inline bint is_valid_ttl(uint64_t ttl_ms) noexcept nogil:
    return 0 < ttl_ms <= MAX_TTL_MS


cdef inline bint is_valid_expiry(uint64_t lease_field) noexcept nogil:
    """Validate a request's lease field that has TTL_FLAG set."""
    if lease_field & ABSOLUTE_FLAG:
        return 0 < (lease_field & ~(TTL_FLAG | ABSOLUTE_FLAG)) <= MAX_DEADLINE_MS
    return is_valid_ttl(lease_field & ~TTL_FLAG)
