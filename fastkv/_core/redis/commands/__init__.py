"""The handlers of the engine's commands, one module for each group. CONTRIBUTING.md explains how to add one."""

import importlib
import pkgutil


def load() -> None:
    """Import every module of this package, which registers its commands."""
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
