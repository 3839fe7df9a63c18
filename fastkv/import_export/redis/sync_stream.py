"""Reads the reply to SYNC or PSYNC, which is not RESP: lines, an RDB file, and then the replication stream."""

from collections.abc import Callable, Iterator

from fastkv.wire.resp import InvalidResp

MAX_LINE_BYTES = 4096


class SyncStream:
    """Reads what `receive` returns, which may be nothing. Methods raise its errors, or InvalidResp."""

    def __init__(self, receive: Callable[[], bytes]) -> None:
        self._receive = receive
        self._unread = b""

    def poll(self) -> bytes:
        """Return the next bytes."""
        data, self._unread = self._unread, b""
        return data or self._receive()

    def read_line(self) -> bytes:
        """Return the next line, without the newlines that keep the connection alive."""
        data = b""
        while b"\r\n" not in data:
            if len(data) > MAX_LINE_BYTES:
                raise InvalidResp(f"expected a line, got {data[:60]!r}")
            data = (data + self.poll()).lstrip(b"\n")
        line, _, self._unread = data.partition(b"\r\n")
        return line

    def read_file(self, header: bytes) -> Iterator[bytes]:
        """Yield the RDB file that follows a line with its length, or with the mark at its end."""
        if header.startswith(b"$EOF:") and header[5:]:
            return self._read_until(header[5:])
        if not (header.startswith(b"$") and header[1:].isdigit()):
            raise InvalidResp(f"expected an RDB file, got {header.decode(errors='replace')!r}")
        return self._read_exactly(int(header[1:]))

    def _read_exactly(self, nbytes: int) -> Iterator[bytes]:
        while nbytes:
            data = self.poll()
            data, self._unread = data[:nbytes], data[nbytes:]
            nbytes -= len(data)
            yield data

    def _read_until(self, mark: bytes) -> Iterator[bytes]:
        data = b""
        while mark not in data:
            yield data[: -len(mark)]
            data = data[-len(mark) :] + self.poll()
        data, _, self._unread = data.partition(mark)
        yield data
