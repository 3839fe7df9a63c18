# Free lists for the memory of changes and pages. Header only.
#
# A page is too large for the fast paths of malloc and of Python's allocator. Reusing the latest block also keeps it in
# the CPU's cache.

from libc.stdlib cimport free, malloc

from fastkv._core.state.memory.prefetch cimport prefetch_span

cdef enum:
    STEP_BYTES = 128
    SIZES = 24                      # larger blocks are not kept
    MAX_KEPT_BYTES = 4 << 20

cdef struct Blocks:
    void* first[SIZES + 1]          # by size; a free block starts with the address of the next
    Py_ssize_t kept_bytes


cdef inline Py_ssize_t block_bytes(Py_ssize_t nbytes) noexcept:
    """Return the size of the block for a request."""
    return (nbytes + STEP_BYTES - 1) & -STEP_BYTES


cdef inline void* take_block(Blocks* blocks, Py_ssize_t nbytes) except NULL:
    cdef size_t size = <size_t>block_bytes(nbytes) // STEP_BYTES
    cdef void* block = blocks.first[size] if size <= SIZES else NULL
    if block != NULL:
        blocks.first[size] = (<void**>block)[0]
        blocks.kept_bytes -= block_bytes(nbytes)
        return block
    block = malloc(block_bytes(nbytes))
    if block == NULL:
        raise MemoryError(f"out of memory allocating {nbytes} bytes for a Redis command")
    return block


cdef inline void prefetch_block(Blocks* blocks, Py_ssize_t nbytes) noexcept:
    """Prefetch the block that the next request of this size gets."""
    cdef size_t size = <size_t>block_bytes(nbytes) // STEP_BYTES
    if size <= SIZES and blocks.first[size] != NULL:
        prefetch_span(blocks.first[size], nbytes)


cdef inline void release_block(Blocks* blocks, void* block, Py_ssize_t nbytes) noexcept:
    cdef size_t size = <size_t>block_bytes(nbytes) // STEP_BYTES
    if size > SIZES or blocks.kept_bytes >= MAX_KEPT_BYTES:
        free(block)
    else:
        (<void**>block)[0], blocks.first[size] = blocks.first[size], block
        blocks.kept_bytes += block_bytes(nbytes)
