"""The state that a client's commands leave for its later ones. The connection and its session share one object."""

cimport cython
from libc.stdint cimport uint64_t, uint8_t

from fastkv._core.redis.encoding.requests cimport Client, NO_TOUCH, RESUMES, TRACKED, TRACKS_READS

cdef uint64_t last_client_id = 0


@cython.final
cdef class ClientState:
    """The state of a new client. See client_state.pxd for the fields."""

    def __cinit__(self):
        global last_client_id
        last_client_id += 1
        self.client, self.last_command = Client(last_client_id, NULL, 0, 0, 2, RESUMES, NULL), b""

    def reset(self, *, bint stale):
        """Undo the client's choices, but keep what orders its reads and messages."""
        self.client.db, self.client.protocol, self.client.flags, self.stale = 0, 2, RESUMES, stale
        self.used_db = self.db_unknown = self.replies_off = self.skip_next_reply = False

    @property
    def db(self):
        return self.client.db

    def select(self, uint8_t db):
        """Execute later commands in database `db`."""
        self.client.db, self.used_db, self.db_unknown = db, True, False

    @property
    def protocol(self):
        return self.client.protocol

    @protocol.setter
    def protocol(self, uint8_t version):
        self.client.protocol = version

    @property
    def no_touch(self):
        """Whether the client's reads do not count for LRU eviction."""
        return self.client.flags & NO_TOUCH != 0

    @no_touch.setter
    def no_touch(self, bint is_on):
        self.client.flags = self.client.flags & ~<int>NO_TOUCH | (<int>NO_TOUCH if is_on else 0)

    def set_tracking(self, uint64_t tracker_id, uint8_t flags):
        """Send further requests with this client ID, unless it is 0, and with these `ClientFlag`s for tracking."""
        self.client.client_id = tracker_id or self.client.client_id
        self.client.flags = self.client.flags & ~<int>(TRACKED | TRACKS_READS) | flags
