"""Tells Python code whether this is the debug build (`FASTKV_DEBUG=1`)."""

cdef extern from *:
    """
    #ifdef CYTHON_WITHOUT_ASSERTIONS
    #define FASTKV_IS_DEBUG 0
    #else
    #define FASTKV_IS_DEBUG 1
    #endif
    """
    bint FASTKV_IS_DEBUG

IS_DEBUG_BUILD = FASTKV_IS_DEBUG
