"""TLS connections for the compiled load generator, using the OpenSSL that Python has loaded.

Python's `ssl` objects need the interpreter for each read and write, which would distort the measurement. So the
connections are created through ctypes, and the generator calls OpenSSL directly.
"""

import _ssl
import ctypes
import socket
import ssl
from dataclasses import dataclass

from fastkv._core.loadgen import openssl

VERIFY_PEER = 1
PEM = 1
MODE = 33
"""SSL_CTRL_MODE for SSL_ctrl(3), used to allow partial writes from a buffer that may move."""
PARTIAL_AND_MOVING = 3
RECV_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class LoadTls:
    """PEM files: the CA bundle and an optional client certificate and key. Host names are not verified."""

    ca: str
    cert: str = ""
    key: str = ""


def _load_openssl() -> ctypes.CDLL:
    found = ctypes.CDLL(_ssl.__file__)
    for name in ("TLS_client_method", "SSL_CTX_new", "SSL_CTX_get0_param", "SSL_new"):
        getattr(found, name).restype = ctypes.c_void_p
    used = (found.SSL_write, found.SSL_read, found.SSL_get_error, found.SSL_has_pending)
    openssl.set_functions(*(ctypes.cast(function, ctypes.c_void_p).value or 0 for function in used))
    return found


class TlsSocket:
    """A TLS socket. The generator uses `ssl_handle`; `sendall` and `recv` are for the protocol handshake."""

    def __init__(self, connected: socket.socket, tls: LoadTls) -> None:
        """Perform the TLS handshake. Raises ssl.SSLError if a file is unusable or the server is not trusted."""
        self._socket = connected
        self._lib = lib = _load_openssl()
        context = ctypes.c_void_p(lib.SSL_CTX_new(ctypes.c_void_p(lib.TLS_client_method())))
        files = [lib.SSL_CTX_load_verify_locations(context, tls.ca.encode(), None)]
        if tls.cert:
            files.append(lib.SSL_CTX_use_certificate_chain_file(context, tls.cert.encode()))
            files.append(lib.SSL_CTX_use_PrivateKey_file(context, (tls.key or tls.cert).encode(), PEM))
        parameters = ctypes.c_void_p(lib.SSL_CTX_get0_param(context))
        lib.X509_VERIFY_PARAM_set_flags(parameters, ctypes.c_ulong(ssl.VERIFY_X509_PARTIAL_CHAIN))
        lib.SSL_CTX_set_verify(context, VERIFY_PEER, None)
        self._handle = ctypes.c_void_p(lib.SSL_new(context))
        lib.SSL_CTX_free(context)
        lib.SSL_ctrl(self._handle, MODE, ctypes.c_long(PARTIAL_AND_MOVING), None)
        lib.SSL_set_read_ahead(self._handle, 1)    # saves a system call for each record header
        lib.SSL_set_fd(self._handle, connected.fileno())
        if min(files) != 1 or lib.SSL_connect(self._handle) != 1:
            self.close()
            raise ssl.SSLError("TLS handshake failed: check the CA bundle and the client certificate")

    @property
    def ssl_handle(self) -> int:
        """The address of OpenSSL's SSL object."""
        return self._handle.value or 0

    def sendall(self, data: bytes) -> None:
        """Send all of `data`. Use only before `setblocking(False)`."""
        if self._lib.SSL_write(self._handle, data, len(data)) != len(data):
            raise ConnectionError("TLS write failed: connection closed")

    def recv(self, max_bytes: int) -> bytes:
        """Receive up to `max_bytes` bytes. Use only before `setblocking(False)`."""
        buffer = ctypes.create_string_buffer(min(max_bytes, RECV_BYTES))
        received = self._lib.SSL_read(self._handle, buffer, len(buffer))
        return buffer.raw[: max(0, received)]

    def fileno(self) -> int:
        """Return the socket's file descriptor."""
        return self._socket.fileno()

    def setblocking(self, blocking: bool) -> None:
        """Set the socket's blocking mode."""
        self._socket.setblocking(blocking)

    def close(self) -> None:
        """Free the SSL object and close the socket."""
        if self._handle:
            self._lib.SSL_free(self._handle)
            self._handle = ctypes.c_void_p()
        self._socket.close()

    def __enter__(self) -> TlsSocket:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
