"""Runs a node that reports the size of its heap: `python heap_probe.py PORT python -m fastkv ARGUMENT…`.

With PYTHONMALLOC=malloc, that covers Python's objects as well as the buffers of compiled code and libraries. Unlike the
resident size, it does not depend on what the allocator has kept. A client sends 1 to collect garbage first, or 0.
"""

import ctypes
import gc
import runpy
import socket
import sys
import threading

FIELDS = ["arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost"]


class MallocInfo(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in FIELDS)


def report(listening: socket.socket) -> None:
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = MallocInfo
    while True:
        with listening.accept()[0] as connection:
            if connection.recv(1) == b"1":
                gc.collect()
            heap = mallinfo()
            connection.sendall(b"%d" % (heap.uordblks + heap.hblkhd))


if __name__ == "__main__":
    threading.Thread(target=report, args=[socket.create_server(("127.0.0.1", int(sys.argv[1])))], daemon=True).start()
    gc.set_threshold(0)
    del sys.argv[: sys.argv.index("fastkv")]
    runpy.run_module("fastkv", run_name="__main__")
