# The state of one run of the load generator. See generator.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.codes cimport FRAME_HEADER_BYTES
from fastkv._core.loadgen.histogram cimport Histogram
from fastkv._core.loadgen.schedule cimport SlotRef, Schedule
from fastkv._core.loadgen.workload cimport Workload

cdef enum:
    STATUSES = 64


# Holds one in-flight request. The slot's index on its connection is the request id.
cdef struct Slot:
    uint64_t started_ns             # when the request was due; 0 if the slot is free
    uint64_t number                 # of the key
    uint8_t kind                    # OpKind
    uint8_t opcode                  # of the expected response


cdef struct Link:
    int fd              # -1 once it is closed
    void* ssl_handle    # OpenSSL's SSL*; NULL without TLS
    bint blocked        # a send was incomplete; waiting for EPOLLOUT
    bint unsent         # the link is in the generator's `to_send` list
    uint32_t depth
    uint32_t head_have  # bytes received of the current header
    uint32_t body_left  # bytes of the current body still to skip
    uint8_t[FRAME_HEADER_BYTES] head
    uint8_t* out        # space for one frame per slot
    size_t out_bytes
    size_t out_sent
    Slot* slots


cdef class _Generator:
    # parameters
    cdef Workload workload
    cdef uint64_t count
    cdef uint32_t depth
    cdef object on_progress
    # open-loop mode
    cdef bint open_loop
    cdef Schedule schedule
    cdef Link** to_send
    cdef int to_send_count
    # connections
    cdef int epoll
    cdef Link* links
    cdef int link_count
    cdef int links_open
    cdef uint8_t* received
    # results
    cdef Histogram gets
    cdef Histogram puts
    cdef Histogram inserts
    cdef Histogram scans
    cdef Histogram modifies
    cdef Histogram transactions
    cdef uint64_t[STATUSES] statuses
    cdef uint64_t issued
    cdef uint64_t completed
    cdef uint64_t in_flight
    cdef uint64_t lost
    cdef uint64_t unsent
    cdef uint64_t forwarded
    cdef uint64_t unexpected
    cdef uint64_t started_ns
    cdef uint64_t deadline_ns
    cdef uint64_t ended_ns
    cdef uint64_t cpu_ns

    cdef int open_links(self, list sockets) except -1
    cdef int open_schedule(self, double rate, uint64_t seed) except -1
    cdef void issue(self, Link* link, uint32_t slot, uint64_t due_ns) noexcept nogil
    cdef void write_frame(self, Link* link, uint32_t slot) noexcept nogil
    cdef void send_due_requests(self, uint64_t now_ns) noexcept nogil
    cdef bint is_request_due(self, uint64_t now_ns) noexcept nogil
    cdef bint take_free_slot(self, SlotRef* place) noexcept nogil
    cdef void free_slot(self, Link* link, uint32_t slot, uint64_t now_ns) noexcept nogil
    cdef void send_all(self, Link* link) noexcept nogil
    cdef void set_blocked(self, Link* link, bint blocked) noexcept nogil
    cdef void drop(self, Link* link) noexcept nogil
    cdef void receive(self, Link* link) noexcept nogil
    cdef void parse(self, Link* link, const uint8_t* at, const uint8_t* end, uint64_t now_ns) noexcept nogil
    cdef void handle_response(self, Link* link, uint64_t now_ns) noexcept nogil
    cdef uint64_t first_missing_key(self) noexcept nogil
    cdef void record_latency(self, uint8_t kind, uint64_t took_ns) noexcept nogil
    cdef int poll(self) except -1 nogil
    cdef int begin(self) except -1 nogil
    cdef bint has_work(self) noexcept nogil
    cdef int loop(self) except -1 nogil
    cdef int poll_python(self, uint64_t now_ns) except -1 nogil
    cdef dict result(self, Histogram latencies)
