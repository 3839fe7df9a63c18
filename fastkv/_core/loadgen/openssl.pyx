"""Socket I/O with optional TLS, without the interpreter.

The functions come from the OpenSSL that Python has loaded (`fastkv.loadgen.tls` looks them up), so building fastkv does
not require OpenSSL.
"""

from libc cimport errno as system
from libc.errno cimport EAGAIN, EIO
from libc.stdint cimport uintptr_t

from fastkv._core.loadgen.epoll cimport MSG_NOSIGNAL, recv, send

ctypedef int (*Write)(void* ssl_handle, const void* data, int nbytes) noexcept nogil
ctypedef int (*Read)(void* ssl_handle, void* buf, int nbytes) noexcept nogil
ctypedef int (*GetError)(const void* ssl_handle, int returned) noexcept nogil
ctypedef int (*Pending)(const void* ssl_handle) noexcept nogil

cdef enum:
    WANT_READ = 2                   # SSL_ERROR_* codes
    WANT_WRITE = 3
    ZERO_RETURN = 6

cdef Write ssl_write = NULL
cdef Read ssl_read = NULL
cdef GetError ssl_get_error = NULL
cdef Pending ssl_pending = NULL


def set_functions(uintptr_t write, uintptr_t read, uintptr_t get_error, uintptr_t pending):
    """Set the addresses of SSL_write, SSL_read, SSL_get_error and SSL_has_pending."""
    global ssl_write, ssl_read, ssl_get_error, ssl_pending
    ssl_write, ssl_read, ssl_get_error, ssl_pending = <Write>write, <Read>read, <GetError>get_error, <Pending>pending


cdef ssize_t to_syscall_result(void* ssl_handle, int done) noexcept nogil:
    cdef int error
    if done > 0:
        return done
    error = ssl_get_error(ssl_handle, done)
    if error == ZERO_RETURN:
        return 0
    system.errno = EAGAIN if error == WANT_READ or error == WANT_WRITE else EIO
    return -1


cdef ssize_t link_send(void* ssl_handle, int fd, const void* data, size_t nbytes) noexcept nogil:
    if ssl_handle == NULL:
        return send(fd, data, nbytes, MSG_NOSIGNAL)
    return to_syscall_result(ssl_handle, ssl_write(ssl_handle, data, <int>nbytes))


cdef ssize_t link_recv(void* ssl_handle, int fd, void* buf, size_t nbytes) noexcept nogil:
    if ssl_handle == NULL:
        return recv(fd, buf, nbytes, 0)
    return to_syscall_result(ssl_handle, ssl_read(ssl_handle, buf, <int>nbytes))


cdef bint has_pending(void* ssl_handle) noexcept nogil:
    return ssl_handle != NULL and ssl_pending(ssl_handle) != 0
