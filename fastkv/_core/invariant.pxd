# The check for invariants that every build keeps, also under `python -O` (docs/adr/0099). Header only.
#
# `assert` is compiled only into the debug build, so it is for expensive checks. Neither works in a `noexcept` function,
# which would print the exception and continue.

cdef extern from *:
    """
    #define fastkv_invariant(holds, failure) \
        (likely(holds) ? 0 : (PyErr_SetString(PyExc_AssertionError, failure), -1))
    """
    # Raise AssertionError(failure) unless `holds`. A macro, so that a check that passes costs only its comparison.
    int invariant "fastkv_invariant"(bint holds, const char* failure) except -1
