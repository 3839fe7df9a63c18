"""A compiled load generator: one thread and one epoll loop, without the GIL or a Python object per operation.

A benchmark measures the slower of client and server, so the client must be cheap. The requests that follow the
responses of one read are sent in a single `send`. Responses are counted from their 16-byte headers, and their bodies
are skipped. The result includes the generator's own CPU share, which shows whether it was the bottleneck.

In *closed-loop* mode, `depth` requests are in flight on each connection, and each response triggers the next request.
Latency is measured from when a request was ready to send. A stalled server slows such a load down, so the percentiles
omit the requests that would have arrived meanwhile.

In *open-loop* mode, requests are due at a fixed average `rate`, at random times, as from independent clients (a Poisson
process). Latency is measured from when a request was *due*, however long it waited for a free slot. This avoids
coordinated omission (Tene, "How NOT to measure latency", 2013).
"""

from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy, memmove, memset
from posix.time cimport CLOCK_MONOTONIC, CLOCK_THREAD_CPUTIME_ID
from posix.unistd cimport close as close_fd

from cpython.exc cimport PyErr_CheckSignals

from fastkv._core.codes cimport FRAME_HEADER_BYTES, FrameFlag, Opcode, Status
from fastkv._core.cursor cimport load_u16, load_u32, load_u64
from fastkv._core.loadgen.epoll cimport (
    EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD, EPOLLIN, EPOLLOUT, clock_ns, epoll_create1, epoll_ctl, epoll_event,
    epoll_wait,
)
from fastkv._core.loadgen.histogram cimport Histogram
from fastkv._core.loadgen.openssl cimport has_pending, link_recv, link_send
from fastkv._core.loadgen.schedule cimport SlotRef, Schedule
from fastkv._core.loadgen.workload cimport (
    LATEST, OP_GET, OP_INSERT, OP_MODIFY, OP_PUT, OP_SCAN, OP_TRANSACT, NextOp, Workload,
)

from fastkv._core import codes
from fastkv._core.loadgen import workload as workloads

cdef enum:
    RECEIVE_BYTES = 262144
    READY_LINKS = 64                    # links served per epoll_wait
    TICK_MS = 100                       # how often signals and the deadline are checked
    OUTPUT_LIMIT_BYTES = 1073741824     # 1 GiB, for all connections together
    RESPONSE_LIMIT_BYTES = 67108864     # 64 MiB

cdef uint64_t DRAIN_NS = 5_000_000_000      # how long to wait for responses after the deadline


cdef class _Generator:
    """The state of one run. Use it through `drive`.

    Counters are written `self.x = self.x + 1`, because `self.x += 1` needs the GIL if `nonecheck` is enabled.
    """

    def __cinit__(self):
        self.epoll = -1
        self.received = <uint8_t*>malloc(RECEIVE_BYTES)
        if self.received == NULL:
            raise MemoryError
        memset(self.statuses, 0, sizeof(self.statuses))
        self.gets, self.puts, self.inserts = Histogram(), Histogram(), Histogram()
        self.scans, self.modifies, self.transactions = Histogram(), Histogram(), Histogram()

    def __dealloc__(self):
        cdef int i
        if self.links != NULL:
            for i in range(self.link_count):
                free(self.links[i].out)
                free(self.links[i].slots)
        free(self.links)
        free(self.to_send)
        free(self.received)
        if self.epoll >= 0:
            close_fd(self.epoll)

    cdef int open_links(self, list sockets) except -1:
        cdef int i
        cdef Link* link
        cdef epoll_event event
        cdef size_t frame_bytes = self.workload.frame_limit_bytes()
        if frame_bytes * self.depth * len(sockets) > OUTPUT_LIMIT_BYTES:
            raise ValueError("connections x depth x value_bytes must not exceed 1 GiB")
        self.epoll = epoll_create1(0)
        self.links = <Link*>calloc(len(sockets), sizeof(Link))
        if self.links == NULL:
            raise MemoryError
        self.link_count = self.links_open = <int>len(sockets)
        for i in range(self.link_count):
            link = &self.links[i]
            link.fd = sockets[i].fileno()
            link.ssl_handle = <void*><uintptr_t>getattr(sockets[i], "ssl_handle", 0)
            link.depth = self.depth
            link.out = <uint8_t*>malloc(frame_bytes * self.depth)
            link.slots = <Slot*>calloc(self.depth, sizeof(Slot))
            if link.out == NULL or link.slots == NULL:
                raise MemoryError
            event.events = EPOLLIN
            event.data.ptr = link
            if epoll_ctl(self.epoll, EPOLL_CTL_ADD, link.fd, &event) < 0:
                raise OSError(errno, "epoll_ctl")
        return 0

    cdef int open_schedule(self, double rate, uint64_t seed) except -1:
        """Switch to open-loop mode."""
        cdef epoll_event event
        self.schedule = Schedule(rate, self.link_count, self.depth, seed, clock_ns(CLOCK_MONOTONIC))
        self.to_send = <Link**>calloc(self.link_count, sizeof(Link*))
        if self.to_send == NULL:
            raise MemoryError
        event.events = EPOLLIN
        event.data.ptr = NULL
        if epoll_ctl(self.epoll, EPOLL_CTL_ADD, self.schedule.timer, &event) < 0:
            raise OSError(errno, "epoll_ctl")
        self.open_loop = True
        return 0

    # -- requests ------------------------------------------------------------------------------------------------------

    cdef void issue(self, Link* link, uint32_t slot, uint64_t due_ns) noexcept nogil:
        """Append the next request to the link's output."""
        cdef NextOp op
        cdef Slot* place = &link.slots[slot]
        self.workload.next_op(&op)
        place.started_ns = due_ns
        place.number = op.number
        place.kind = op.kind
        if op.kind == OP_GET or op.kind == OP_MODIFY:
            place.opcode = Opcode.GET
        elif op.kind == OP_TRANSACT:
            place.opcode = Opcode.TXN
        else:
            place.opcode = Opcode.SCAN if op.kind == OP_SCAN else Opcode.PUT
        self.write_frame(link, slot)
        self.issued = self.issued + 1
        self.in_flight = self.in_flight + 1

    cdef void write_frame(self, Link* link, uint32_t slot) noexcept nogil:
        cdef uint8_t* at = link.out + link.out_bytes
        cdef uint64_t number = link.slots[slot].number
        if link.slots[slot].opcode == Opcode.GET:
            link.out_bytes += self.workload.write_get(at, slot, number)
        elif link.slots[slot].opcode == Opcode.PUT:
            link.out_bytes += self.workload.write_put(at, slot, number)
        elif link.slots[slot].opcode == Opcode.TXN:
            link.out_bytes += self.workload.write_transaction(at, slot, number)
        else:
            link.out_bytes += self.workload.write_scan(at, slot, number)

    cdef void free_slot(self, Link* link, uint32_t slot, uint64_t now_ns) noexcept nogil:
        """Reuse a slot: immediately in closed-loop mode, or when a request is due in open-loop mode."""
        cdef SlotRef place
        if not self.open_loop:
            # A busy machine can use up a short run's time before its first request.
            if self.issued < self.count and (now_ns < self.deadline_ns or self.issued == 0):
                self.issue(link, slot, now_ns)
            return
        place.link = <uint32_t>(link - self.links)
        place.slot = slot
        self.schedule.release(place)

    cdef bint take_free_slot(self, SlotRef* place) noexcept nogil:
        """Take a free slot on a live connection. Returns False if there is none."""
        while self.schedule.take(place):
            if self.links[place.link].fd >= 0:
                return True
        return False

    cdef bint is_request_due(self, uint64_t now_ns) noexcept nogil:
        """Return whether another open-loop request is due by `now_ns`."""
        return self.open_loop and self.schedule.due_ns <= min(now_ns, self.deadline_ns) and self.issued < self.count

    cdef void send_due_requests(self, uint64_t now_ns) noexcept nogil:
        """Send the open-loop requests that are due. Called once per loop iteration."""
        cdef SlotRef place
        cdef Link* link
        cdef int i
        while self.is_request_due(now_ns) and self.take_free_slot(&place):
            link = &self.links[place.link]
            self.issue(link, place.slot, self.schedule.due_ns)
            if not link.unsent:
                link.unsent = True
                self.to_send[self.to_send_count] = link
                self.to_send_count = self.to_send_count + 1
            self.schedule.advance()
        for i in range(self.to_send_count):
            self.to_send[i].unsent = False
            self.send_all(self.to_send[i])
        self.to_send_count = 0
        if self.schedule.due_ns > now_ns:
            self.schedule.arm()             # an overdue request needs no timer: it waits for a response to free a slot

    cdef void send_all(self, Link* link) noexcept nogil:
        cdef ssize_t sent
        while link.fd >= 0 and link.out_sent < link.out_bytes:
            sent = link_send(link.ssl_handle, link.fd, link.out + link.out_sent, link.out_bytes - link.out_sent)
            if sent >= 0:
                link.out_sent += <size_t>sent
            elif errno == EAGAIN:
                # Move the unsent bytes to the front, so that the buffer never holds more than `depth` frames.
                memmove(link.out, link.out + link.out_sent, link.out_bytes - link.out_sent)
                link.out_bytes -= link.out_sent
                link.out_sent = 0
                self.set_blocked(link, True)
                return
            elif errno != EINTR:
                self.drop(link)
                return
        link.out_bytes = link.out_sent = 0
        self.set_blocked(link, False)

    cdef void set_blocked(self, Link* link, bint blocked) noexcept nogil:
        cdef epoll_event event
        if link.fd < 0 or blocked == link.blocked:
            return
        link.blocked = blocked
        event.events = EPOLLIN | EPOLLOUT if blocked else EPOLLIN
        event.data.ptr = link
        epoll_ctl(self.epoll, EPOLL_CTL_MOD, link.fd, &event)

    # -- responses -----------------------------------------------------------------------------------------------------

    cdef void drop(self, Link* link) noexcept nogil:
        """Stop using a broken connection, and count its in-flight requests as lost. The caller owns the socket."""
        cdef uint32_t slot
        cdef epoll_event event
        if link.fd < 0:
            return
        epoll_ctl(self.epoll, EPOLL_CTL_DEL, link.fd, &event)
        link.fd = -1
        self.links_open = self.links_open - 1
        for slot in range(link.depth):
            if link.slots[slot].started_ns:
                link.slots[slot].started_ns = 0
                self.lost = self.lost + 1
                self.in_flight = self.in_flight - 1

    cdef void receive(self, Link* link) noexcept nogil:
        cdef ssize_t got
        cdef uint64_t now_ns
        while link.fd >= 0:
            got = link_recv(link.ssl_handle, link.fd, self.received, RECEIVE_BYTES)
            if got > 0:
                now_ns = clock_ns(CLOCK_MONOTONIC)
                self.parse(link, self.received, self.received + got, now_ns)
                if got < RECEIVE_BYTES and not has_pending(link.ssl_handle):
                    return
            elif got < 0 and errno == EINTR:
                continue
            else:
                if got == 0 or errno != EAGAIN:
                    self.drop(link)
                return

    cdef void parse(self, Link* link, const uint8_t* at, const uint8_t* end, uint64_t now_ns) noexcept nogil:
        cdef size_t part
        while link.fd >= 0:
            if link.head_have < FRAME_HEADER_BYTES:
                part = min(<size_t>(end - at), <size_t>(FRAME_HEADER_BYTES - link.head_have))
                memcpy(link.head + link.head_have, at, part)
                link.head_have += <uint32_t>part
                at += part
                if link.head_have < FRAME_HEADER_BYTES:
                    return
                link.body_left = load_u32(link.head)
                if link.body_left > RESPONSE_LIMIT_BYTES:
                    self.unexpected = self.unexpected + 1
                    self.drop(link)
                    return
            part = min(<size_t>(end - at), <size_t>link.body_left)
            link.body_left -= <uint32_t>part
            at += part
            if link.body_left:
                return
            link.head_have = 0
            self.handle_response(link, now_ns)

    cdef void handle_response(self, Link* link, uint64_t now_ns) noexcept nogil:
        cdef uint64_t slot = load_u64(link.head + 8)
        cdef uint16_t status = load_u16(link.head + 6)
        cdef Slot* request
        if slot >= link.depth or link.slots[slot].started_ns == 0 or link.head[4] != link.slots[slot].opcode:
            # An ERROR frame, or a response to no request: later responses on this connection cannot be trusted.
            if link.head[4] == Opcode.ERROR and status < STATUSES:
                self.statuses[status] = self.statuses[status] + 1
            else:
                self.unexpected = self.unexpected + 1
            self.drop(link)
            return
        request = &link.slots[slot]
        if request.kind == OP_MODIFY and request.opcode == Opcode.GET and status in (Status.OK, Status.KEY_NOT_FOUND):
            request.opcode = Opcode.PUT
            self.write_frame(link, <uint32_t>slot)
            return
        self.record_latency(request.kind, now_ns - request.started_ns)
        status = min(status, <uint16_t>(STATUSES - 1))
        self.statuses[status] = self.statuses[status] + 1
        if link.head[5] & <uint8_t>FrameFlag.FORWARDED:
            self.forwarded = self.forwarded + 1
        request.started_ns = 0
        if request.kind == OP_INSERT and self.workload.distribution == LATEST:
            self.workload.visible = self.first_missing_key()
        self.completed = self.completed + 1
        self.in_flight = self.in_flight - 1
        self.ended_ns = now_ns
        self.free_slot(link, <uint32_t>slot, now_ns)

    cdef uint64_t first_missing_key(self) noexcept nogil:
        """Return the number of the oldest insert in flight, or else of the next one. They complete in any order."""
        cdef uint64_t number = self.workload.keys + self.workload.inserted
        cdef Slot* request
        cdef uint32_t slot
        cdef int i
        for i in range(self.link_count):
            for slot in range(self.links[i].depth):
                request = &self.links[i].slots[slot]
                if request.started_ns and request.kind == OP_INSERT:
                    number = min(number, request.number)
        return number

    cdef void record_latency(self, uint8_t kind, uint64_t took_ns) noexcept nogil:
        if kind == OP_GET:
            self.gets.add(took_ns)
        elif kind == OP_PUT:
            self.puts.add(took_ns)
        elif kind == OP_INSERT:
            self.inserts.add(took_ns)
        elif kind == OP_SCAN:
            self.scans.add(took_ns)
        elif kind == OP_TRANSACT:
            self.transactions.add(took_ns)
        else:
            self.modifies.add(took_ns)

    # -- main loop -----------------------------------------------------------------------------------------------------

    cdef int poll(self) except -1 nogil:
        """Wait once and serve every link that is ready."""
        cdef epoll_event[READY_LINKS] events
        cdef Link* link
        cdef int i
        cdef int ready = epoll_wait(self.epoll, events, READY_LINKS, TICK_MS)
        if ready < 0 and errno != EINTR:
            with gil:
                raise OSError(errno, "epoll_wait")
        for i in range(ready):
            link = <Link*>events[i].data.ptr
            if link == NULL:
                self.schedule.clear_timer()
                continue
            if events[i].events & ~<uint32_t>EPOLLOUT:      # readable, or an error that recv will report
                self.receive(link)
            self.send_all(link)
        if self.open_loop:
            self.send_due_requests(clock_ns(CLOCK_MONOTONIC))
        return 0

    cdef int begin(self) except -1 nogil:
        cdef int i
        cdef uint32_t slot
        if self.open_loop:
            self.send_due_requests(self.started_ns)
            return 0
        for i in range(self.link_count):
            for slot in range(self.depth):
                self.free_slot(&self.links[i], slot, clock_ns(CLOCK_MONOTONIC))
            self.send_all(&self.links[i])
        return 0

    cdef bint has_work(self) noexcept nogil:
        """Return whether any request is in flight or still to be sent."""
        return self.in_flight > 0 or (self.links_open > 0 and self.is_request_due(self.deadline_ns))

    cdef int loop(self) except -1 nogil:
        cdef uint64_t next_tick_ns = self.started_ns + TICK_MS * 1_000_000
        cdef uint64_t now_ns
        cdef uint64_t cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID)
        self.begin()
        while self.has_work():
            self.poll()
            now_ns = clock_ns(CLOCK_MONOTONIC)
            if now_ns >= next_tick_ns:
                next_tick_ns = now_ns + TICK_MS * 1_000_000
                if now_ns > self.deadline_ns + DRAIN_NS:
                    break
                self.poll_python(now_ns)
        while self.is_request_due(self.deadline_ns):
            self.issued = self.issued + 1
            self.unsent = self.unsent + 1
            self.schedule.advance()
        self.cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID) - cpu_ns
        return 0

    cdef int poll_python(self, uint64_t now_ns) except -1 nogil:
        """Check signals and report progress. Takes the GIL; called ten times per second."""
        with gil:
            PyErr_CheckSignals()
            if self.on_progress is not None and self.on_progress(self.completed) is True:
                self.deadline_ns = min(self.deadline_ns, now_ns)
        return 0

    cdef dict result(self, Histogram latencies):
        cdef double seconds = max(self.ended_ns - self.started_ns, <uint64_t>1) / 1e9
        cdef Histogram all_kinds = Histogram()
        names = {int(status): status.name for status in codes.Status}
        errors = {
            names.get(status, str(status)): self.statuses[status]
            for status in range(STATUSES)
            if self.statuses[status] and status != Status.OK and status != Status.KEY_NOT_FOUND
        }
        kinds = zip(workloads.KINDS, (
            self.gets, self.puts, self.inserts, self.scans, self.modifies, self.transactions,
        ))
        operations = {}
        for kind, latency in kinds:
            if len(latency):
                operations[kind] = {"count": len(latency), "latency_us": latency.summary_us()}
                all_kinds.merge(latency)
        if latencies is not None:
            latencies.merge(all_kinds)
        return {
            "count": self.completed,
            "ok": self.statuses[<int>Status.OK],
            "missing": self.statuses[<int>Status.KEY_NOT_FOUND],
            "errors": errors,
            "lost": self.lost,
            "unanswered": self.in_flight,
            "unsent": self.unsent,
            "unexpected": self.unexpected,
            "forwarded": self.forwarded,
            "seconds": seconds,
            "throughput": (self.statuses[<int>Status.OK] + self.statuses[<int>Status.KEY_NOT_FOUND]) / seconds,
            "latency_us": all_kinds.summary_us(),
            "curve_us": all_kinds.curve_us(),
            "operations": operations,
            "cpu_seconds": self.cpu_ns / 1e9,
            "cpu_share": self.cpu_ns / 1e9 / seconds,
        }


def drive(
    list sockets not None, Workload workload not None, *, int depth=1, uint64_t count=10_000, rate=None,
    double max_seconds=60.0, uint64_t seed=1, on_progress=None, Histogram latencies=None, _Generator generator=None,
):
    """Run a workload on non-blocking sockets that have completed their handshake; see `generator.pyi`."""
    generator = generator or _Generator()
    if not sockets or depth < 1 or max_seconds <= 0:
        raise ValueError("the number of sockets, depth and max_seconds must be greater than 0")
    generator.workload = workload
    generator.on_progress = on_progress
    generator.count = count
    generator.depth = depth
    generator.open_links(sockets)
    if rate is not None:
        generator.open_schedule(rate, seed)
    generator.started_ns = generator.ended_ns = clock_ns(CLOCK_MONOTONIC)
    generator.deadline_ns = generator.started_ns + <uint64_t>(max_seconds * 1e9)
    with nogil:
        generator.loop()
    return generator.result(latencies)
