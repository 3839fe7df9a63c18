# Bytes in and out of a connection that may be encrypted. See openssl.pyx.


# As send(2) and recv(2), errno included. `secured` is OpenSSL's object of the connection; NULL for clear text.
cdef ssize_t send_by(void* secured, int fd, const void* data, size_t nbytes) noexcept nogil
cdef ssize_t recv_by(void* secured, int fd, void* room, size_t nbytes) noexcept nogil
# Whether OpenSSL has taken bytes from the socket that were not received yet: epoll does not see these.
cdef bint holds_more(void* secured) noexcept nogil
