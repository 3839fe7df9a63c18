# Bytes in and out of a connection that may be encrypted. See openssl.pyx.


# As send(2) and recv(2), errno included. `ssl_handle` is OpenSSL's object of the connection; NULL for clear text.
cdef ssize_t link_send(void* ssl_handle, int fd, const void* data, size_t nbytes) noexcept nogil
cdef ssize_t link_recv(void* ssl_handle, int fd, void* buf, size_t nbytes) noexcept nogil
# Whether OpenSSL has taken bytes from the socket that were not received yet: epoll does not see these.
cdef bint has_pending(void* ssl_handle) noexcept nogil
