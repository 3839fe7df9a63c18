"""What every handler is given."""

from __future__ import annotations

from typing import NamedTuple

from fastkv.config import Limits
from fastkv.service.interface import Service


class Context(NamedTuple):
    """The node's service and limits, passed to every handler."""

    service: Service
    limits: Limits
