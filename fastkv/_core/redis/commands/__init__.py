"""The handlers of the engine's commands, one module for each group.

To add a command, write its handler, `register` it at the end of the same module, and add it to the comparison with
Redis in `tests/core/redis/`.
"""

import importlib
import pkgutil


def load() -> None:
    """Import every module of this package, which registers its commands."""
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
