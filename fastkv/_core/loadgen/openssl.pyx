"""Bytes in and out of a connection that may be encrypted, without the interpreter.

The functions are those of the OpenSSL that Python has loaded (`client.load_tls` finds them), so that nothing more has
to be there when fastkv is built.
"""

from libc cimport errno as system
from libc.errno cimport EAGAIN, EIO
from libc.stdint cimport uintptr_t

from fastkv._core.loadgen.epoll cimport MSG_NOSIGNAL, recv, send

ctypedef int (*Write)(void* secured, const void* data, int nbytes) noexcept nogil
ctypedef int (*Read)(void* secured, void* room, int nbytes) noexcept nogil
ctypedef int (*Fault)(const void* secured, int returned) noexcept nogil
ctypedef int (*Pending)(const void* secured) noexcept nogil

cdef enum:
    WANT_READ = 2                   # SSL_ERROR_…: try again once there is something to read, or room to write
    WANT_WRITE = 3
    ENDED = 6

cdef Write ssl_write = NULL
cdef Read ssl_read = NULL
cdef Fault ssl_fault = NULL
cdef Pending ssl_pending = NULL


def use(uintptr_t write, uintptr_t read, uintptr_t fault, uintptr_t pending):
    """Take the addresses of SSL_write, SSL_read, SSL_get_error and SSL_has_pending."""
    global ssl_write, ssl_read, ssl_fault, ssl_pending
    ssl_write, ssl_read, ssl_fault, ssl_pending = <Write>write, <Read>read, <Fault>fault, <Pending>pending


cdef ssize_t outcome(void* secured, int done) noexcept nogil:
    cdef int fault
    if done > 0:
        return done
    fault = ssl_fault(secured, done)
    if fault == ENDED:
        return 0
    system.errno = EAGAIN if fault == WANT_READ or fault == WANT_WRITE else EIO
    return -1


cdef ssize_t send_by(void* secured, int fd, const void* data, size_t nbytes) noexcept nogil:
    if secured == NULL:
        return send(fd, data, nbytes, MSG_NOSIGNAL)
    return outcome(secured, ssl_write(secured, data, <int>nbytes))


cdef ssize_t recv_by(void* secured, int fd, void* room, size_t nbytes) noexcept nogil:
    if secured == NULL:
        return recv(fd, room, nbytes, 0)
    return outcome(secured, ssl_read(secured, room, <int>nbytes))


cdef bint holds_more(void* secured) noexcept nogil:
    return secured != NULL and ssl_pending(secured) != 0
