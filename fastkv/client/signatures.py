"""Decorators that copy a signature, for type checkers, editors and `help()`."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, Concatenate


def signature_from[**P, T](source: Callable[P, object]) -> Callable[[Callable[..., T]], Callable[P, T]]:
    """Return a decorator for a function that forwards its arguments to `source`."""
    return lambda function: _copy_signature(function, source)


def init_signature_from[**P](
    init: Callable[Concatenate[Any, P], None],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Return a decorator for an `__init__` that forwards its arguments to `init`."""
    return lambda function: _copy_signature(function, init)


def _copy_signature(function: Callable[..., Any], source: Callable[..., object]) -> Any:
    """Give `function` the parameters of `source`, keeping its own return annotation."""
    return_annotation = inspect.signature(function).return_annotation
    function.__signature__ = inspect.signature(source).replace(return_annotation=return_annotation)  # type: ignore[attr-defined]
    return function
