# Whole records for the edits that watchers receive. See edited_values.pyx.

from fastkv._core.state.changes.history cimport Event


cdef class EditedValues:
    cdef object find
    cdef dict latest                    # by key: the records before and after its last expanded edit
    cdef readonly Py_ssize_t searches   # the calls of `find`, each of which may read all later changes
    cdef readonly bytes missing         # the key of the last edit that could not be expanded, or None

    # Turn an edit into an ordinary change, valid until the next call. Return False if its previous record is missing.
    cdef bint expand(self, const Event* edit, Event* out) except -1
