"""Writes a batch through a cursor of the `lmdb` package, and releases the GIL only once (docs/adr/0190).

The package takes the GIL again after each entry, and the event loop then competes for it all the time. So this calls
the package's own copy of LMDB. That needs a private pointer, so other releases and builds use the package's methods.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdlib cimport free, malloc
from posix.dlfcn cimport RTLD_NOW, dlopen, dlsym

import os
import sys

import lmdb

cdef extern from *:
    """
    /* The start of CursorObject in lmdb/cpython.c of the KNOWN_RELEASES. */
    typedef struct {
        PyObject_HEAD
        void *siblings[2], *children[2];
        int valid;
        void *transaction, *engine;
        int positioned;
        void *cursor;
    } fastkv_lmdb_cursor;
    """
    ctypedef struct CursorObject "fastkv_lmdb_cursor":
        int valid
        void* cursor

KNOWN_RELEASES = ("3.1.0",)

cdef enum:
    MDB_SET = 15
    MDB_APPEND = 0x20000
    MDB_NOTFOUND = -30798
    MDB_MAP_FULL = -30792

cdef struct Slice:
    size_t nbytes
    const char* at

ctypedef int (*Put)(void* cursor, Slice* key, Slice* value, unsigned flags) noexcept nogil
ctypedef int (*Get)(void* cursor, Slice* key, Slice* value, int operation) noexcept nogil
ctypedef int (*Delete)(void* cursor, unsigned flags) noexcept nogil
ctypedef const char* (*Describe)(int code) noexcept nogil


cdef void* find(const char* name) except? NULL:
    if lmdb.__version__ not in KNOWN_RELEASES or lmdb.Cursor.__module__ == "lmdb.cffi":
        return NULL
    cdef void* library = dlopen(os.fsencode(sys.modules["lmdb.cpython"].__file__), RTLD_NOW)     # it is loaded already
    return NULL if library == NULL else dlsym(library, name)


cdef Put put = <Put>find("mdb09_cursor_put")
cdef Get get = <Get>find("mdb09_cursor_get")
cdef Delete delete = <Delete>find("mdb09_cursor_del")
cdef Describe describe = <Describe>find("mdb09_strerror")
is_direct = put != NULL and get != NULL and delete != NULL and describe != NULL


def put_entries(cursor, list entries not None, bint append=False):
    """Write (key, value) pairs. With `append`, they must be in order, and after all keys of the tree."""
    cdef Py_ssize_t i
    cdef int code = 0
    if not is_direct:
        cursor.putmulti(entries, append=bool(append))
        return
    cdef Batch batch = Batch(cursor, [part for entry in entries for part in <tuple?>entry])
    with nogil:
        for i in range(0, batch.count - 1, 2):
            code = put(batch.cursor, &batch.slices[i], &batch.slices[i + 1], MDB_APPEND if append else 0)
            if code:
                break
    check(code)


def delete_keys(cursor, list keys not None):
    """Delete those of the keys that exist."""
    cdef Py_ssize_t i
    cdef int code = 0
    if not is_direct:
        for key in keys:
            if cursor.set_key(key):
                cursor.delete()
        return
    cdef Batch batch = Batch(cursor, keys)
    with nogil:
        for i in range(batch.count):
            code = get(batch.cursor, &batch.slices[i], NULL, MDB_SET)
            code = 0 if code == MDB_NOTFOUND else code or delete(batch.cursor, 0)
            if code:
                break
    check(code)


cdef int check(int code) except -1:
    if code:
        raise (lmdb.MapFullError if code == MDB_MAP_FULL else lmdb.Error)(describe(code).decode())
    return 0


@cython.final
@cython.internal
cdef class Batch:
    """A cursor of a write transaction in LMDB's format 0.9, and byte strings. The caller repositions it afterwards."""

    cdef list strings
    cdef void* cursor
    cdef Slice* slices
    cdef Py_ssize_t count

    def __cinit__(self, cursor, list strings not None):
        cdef Py_ssize_t i
        cdef bytes string
        if type(cursor) is not lmdb.Cursor or not (<CursorObject*><PyObject*>cursor).valid:
            raise lmdb.Error("cannot write through a cursor that is closed")
        self.strings, self.count, self.cursor = strings, len(strings), (<CursorObject*><PyObject*>cursor).cursor
        self.slices = <Slice*>malloc(self.count * sizeof(Slice) + 1)
        if self.slices == NULL:
            raise MemoryError(f"out of memory allocating {self.count} keys and values")
        for i in range(self.count):
            string = <bytes?>strings[i]
            self.slices[i] = Slice(PyBytes_GET_SIZE(string), PyBytes_AS_STRING(string))

    def __dealloc__(self):
        free(self.slices)
