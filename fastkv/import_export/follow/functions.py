"""Copies function libraries. They belong to no database, so the state lists those that came from Redis."""

from collections.abc import Iterator, Sequence
from io import BytesIO

from fastkv.import_export.follow.errors import FollowError
from fastkv.import_export.follow.target import Target
from fastkv.import_export.libraries import LIST_LIBRARIES, library_name, sources_by_name
from fastkv.rdb.cursor import FOOTER_BYTES, Cursor


def apply_function(target: Target, arguments: Sequence[bytes]) -> None:
    """Execute FUNCTION with these arguments, in a way that is safe to repeat."""
    action = arguments[0].upper()
    if action == b"FLUSH" or (action == b"RESTORE" and arguments[-1].upper() == b"FLUSH"):
        delete_libraries(target, target.state.libraries)
    if action == b"LOAD":
        load_library(target, arguments[-1])
    elif action == b"RESTORE":
        _record(target, list(_sources(arguments[1])))
        target.change_functions([action, arguments[1], b"REPLACE"])
    elif action == b"DELETE":
        delete_libraries(target, [arguments[1].decode()])


def load_library(target: Target, source: bytes) -> None:
    """Load a library, replacing one with the same name."""
    _record(target, [source])
    target.change_functions([b"LOAD", b"REPLACE", source])


def delete_libraries(target: Target, names: Sequence[str]) -> None:
    """Delete libraries, if they exist."""
    target.apply([])        # fails if another importer has taken over
    for name in names:
        target.change_functions([b"DELETE", name.encode()])
    target.apply([], target.state._replace(libraries=sorted({*target.state.libraries} - {*names})))


def _record(target: Target, sources: Sequence[bytes]) -> None:
    """List libraries before they are loaded, so that an interruption leaves none unlisted."""
    names = {library_name(source): source for source in sources}
    for name in () if target.may_replace else names.keys() - target.state.libraries:
        if sources_by_name(target.read(0, *LIST_LIBRARIES, "LIBRARYNAME", name)).get(name) not in (None, names[name]):
            raise FollowError(f"fastkv has another function library named {name!r}: pass --replace to overwrite it")
    target.apply([], target.state._replace(libraries=sorted({*target.state.libraries, *names})))


def _sources(payload: bytes) -> Iterator[bytes]:
    """Yield the libraries in the result of FUNCTION DUMP."""
    cursor = Cursor(BytesIO(payload))
    while cursor.left_bytes > FOOTER_BYTES:
        cursor.number(1)        # the type of the record
        yield cursor.string()
