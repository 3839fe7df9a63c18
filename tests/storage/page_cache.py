"""Control over what the kernel caches of a store."""

import ctypes
import mmap

from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.lmdb.views import map_address
from tests.framework.page_cache import evict

_libc = ctypes.CDLL(None)


def evict_store(store: LmdbStore) -> None:
    """Evict all pages of an open store."""
    address, nbytes = ctypes.c_void_p(map_address(store.file)), ctypes.c_size_t(store.file.stat().st_size)
    assert not _libc.madvise(address, nbytes, mmap.MADV_DONTNEED)
    evict(store.file)
