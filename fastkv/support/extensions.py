"""Detects whether the extension modules are installed, without loading them."""

import os
from importlib.machinery import PathFinder

DISABLING_VARIABLE = "FASTKV_NO_EXTENSIONS"
"""Set to 1, it makes the client use the pure-Python codec. `fastkv serve` ignores it."""

_PACKAGE = os.path.dirname(os.path.dirname(__file__))
INSTALLED = PathFinder.find_spec("codes", [os.path.join(_PACKAGE, "_core")]) is not None
"""Whether `fastkv._core` is built for this Python. A client-only installation has no extension modules."""
