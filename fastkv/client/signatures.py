"""Decorators that copy a signature, for type checkers, editors and `help()`."""

import inspect
from annotationlib import Format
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
    # An annotation may name a class that is not defined yet.
    own, copied = (inspect.signature(each, annotation_format=Format.FORWARDREF) for each in (function, source))
    function.__signature__ = copied.replace(return_annotation=own.return_annotation)  # type: ignore[attr-defined]
    return function
