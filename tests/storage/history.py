"""A state machine with history files, whose thread's callbacks the test runs."""

import queue

from fastkv.storage.history_files import HistoryFiles
from tests.kv.machine import Driver
from tests.sim.memory_store import MemoryStore, StoredState


class HistoryNode(Driver):
    """Keeps nothing in memory that its files have. Entering it again is a restart after a kill."""

    def __init__(self, path, *, limit_bytes=8 << 20, age_s=0, buffer_bytes=64 << 20):
        path.mkdir(exist_ok=True)
        self.path, self.disk = path, StoredState()
        self._options, self._buffer_bytes = {"limit_bytes": limit_bytes, "age_s": age_s}, buffer_bytes

    def __enter__(self):
        self.gaps = []
        self._posted, self.store = queue.SimpleQueue(), MemoryStore(self.disk)
        self.files = HistoryFiles(
            self.path, self.store.meta.revision, **self._options, post_to_loop=lambda *call: self._posted.put(call),
            on_gap=lambda: self.gaps.append(self.files.oldest),
        )  # fmt: skip
        super().__init__(self.store, history_bytes=0, history_files=self.files, buffer_bytes=self._buffer_bytes)
        self.history = self.machine.history
        return self

    def __exit__(self, *error):
        self.files.close()

    def apply(self, *entries):
        super().apply(*entries)
        self.machine.end_iteration()
        self.machine.tick()

    def wait_for(self, start):
        """Call `start(done)`, run callbacks until `done` is called, and return its arguments."""
        results = []
        start(lambda *result: results.append(result))
        while not results:
            callback, *arguments = self._posted.get(timeout=60)
            callback(*arguments)
        return results[0]

    def settle(self):
        """Run the callbacks of everything that the thread has been given."""
        self.wait_for(self.files.sync)

    def checkpoint(self):
        self.machine.checkpointer.start()
        self.settle()
        self.store.complete()
        self.machine.tick()

    def run_iteration(self, watches=None):
        """Do a node's work on the history once, and wait for any load."""
        if watches is not None:
            watches.advance()
        self.history.advance()
        self.settle()
