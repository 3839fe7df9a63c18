# Socket I/O with optional TLS. See openssl.pyx.


# Like send(2) and recv(2), including errno. `ssl_handle` is the connection's SSL*, or NULL without TLS.
cdef ssize_t link_send(void* ssl_handle, int fd, const void* data, size_t nbytes) noexcept nogil
cdef ssize_t link_recv(void* ssl_handle, int fd, void* buf, size_t nbytes) noexcept nogil
# Return whether OpenSSL has buffered input, which epoll does not report.
cdef bint has_pending(void* ssl_handle) noexcept nogil
