"""A blocking client of one Watch stream."""

import queue

from fastkv.api.etcd.schema import pb
from tests.api.etcd.client import TIMEOUT_S


class WatchStream:
    """grpcio reads a response only when it is asked for one, so a stream that is not read is a slow client."""

    def __init__(self, client, metadata=(), timeout_s=TIMEOUT_S):
        self._requests = queue.SimpleQueue()
        self._call = client.stub("Watch/Watch")(iter(self._requests.get, None), timeout=timeout_s, metadata=metadata)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.half_close()
        self._call.cancel()

    def __iter__(self):
        return self._call

    def half_close(self):
        self._requests.put(None)

    def send(self, **request):
        self._requests.put(pb.WatchRequest(**request))

    def receive(self):
        return next(self._call)

    def create(self, key, **options):
        """Request a watch, and return the next response."""
        self.send(create_request={"key": key, **options})
        return self.receive()

    def events(self, count):
        """Read responses until they have had at least `count` events, and return the events."""
        events = []
        while len(events) < count:
            response = self.receive()
            assert not response.canceled, response
            events += response.events
        return events
