"""Shifts the clocks of a running process by preloading `clocks.c`, which reads the shifts from a file.

Debian's faketime does not work here: it does not intercept `sem_clockwait`, which Python uses to wait for a lock.
"""

import mmap
import shutil
import struct
import subprocess
from pathlib import Path

SOURCE = Path(__file__).with_name("clocks.c")
COMPILER = shutil.which("cc")
SHIFTS = struct.Struct("<3q")


def compile_shim(directory: Path) -> Path:
    """Compile the shared object to preload, and return its path."""
    assert COMPILER is not None
    shim = directory / "clocks.so"
    command = [COMPILER, "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", str(shim), str(SOURCE), "-ldl"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return shim


class Clocks:
    """The clocks of the processes that run with `environment`. Shifts are in seconds and apply immediately."""

    def __init__(self, shim: Path, shifts: Path) -> None:
        shifts.write_bytes(SHIFTS.pack(0, 0, 0))
        self.environment = {"LD_PRELOAD": str(shim), "FASTKV_TEST_CLOCKS": str(shifts)}
        with shifts.open("r+b") as file:
            self._mapped = mmap.mmap(file.fileno(), SHIFTS.size)

    def set_wall(self, shift_s: float) -> None:
        """Set the offset of the wall clock."""
        struct.pack_into("<q", self._mapped, 0, int(shift_s * 1e9))

    def simulate_suspend(self, for_s: float, *, also_boot_time: bool = False) -> None:
        """Set CLOCK_MONOTONIC back by `for_s`, as if the machine had been suspended for that long.

        CLOCK_BOOTTIME keeps running during a suspend; `also_boot_time` stops it too, which no kernel does.
        """
        still = (1, 2) if also_boot_time else (1,)
        for clock in still:
            (before,) = struct.unpack_from("<q", self._mapped, 8 * clock)
            struct.pack_into("<q", self._mapped, 8 * clock, before - int(for_s * 1e9))

    def close(self) -> None:
        self._mapped.close()
