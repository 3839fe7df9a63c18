"""Detects steps of the wall clock, so that a time that was stored while it was wrong can be corrected or distrusted.

The wall clock and the time since boot advance together, even while NTP slews them. Their difference changes only when
the wall clock is set. Nothing relates the settings of two boots.
"""

import secrets
import time
from functools import cache
from pathlib import Path
from typing import NamedTuple

from fastkv._core.clock import boot_time_ns

MIN_STEP_S = 2.0
"""A smaller step is ignored, such as a leap second, or a delay between the readings of the two clocks."""


class ClockSetting(NamedTuple):
    """How a machine's wall clock was set at some moment."""

    boot_id: str
    booted_at: float
    """The Unix time of the boot, by this setting."""

    @classmethod
    def current(cls) -> ClockSetting:
        """Return this machine's setting."""
        return cls(_boot_id(), time.time() - boot_time_ns() / 1e9)

    @classmethod
    def parse(cls, text: str) -> ClockSetting:
        """Parse the result of `str`. Raise ValueError if it is invalid."""
        boot_id, booted_at = text.split()
        return cls(boot_id, float(booted_at))

    def __str__(self) -> str:
        return f"{self.boot_id} {self.booted_at:.3f}"

    def step_to(self, other: ClockSetting) -> float:
        """Return the seconds to add to a time by this setting to get that by `other`; 0 for another boot."""
        step_s = other.booted_at - self.booted_at
        return step_s if other.boot_id == self.boot_id and abs(step_s) >= MIN_STEP_S else 0.0


UNRECORDED = ClockSetting("unknown", 0.0)
"""The setting of a time that a release up to 0.5 has stored."""


@cache
def _boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return secrets.token_hex(16)        # each process then counts as a boot
