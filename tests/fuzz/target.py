"""What a fuzz target is, and when it has failed."""

import contextlib
import logging
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple


class Decoder(NamedTuple):
    """One fuzz target. `refusals` are its exceptions for invalid input; any other exception is a bug."""

    decode: Callable[[bytes], object]
    seeds: Sequence[bytes] | Callable[[], Sequence[bytes]]
    refusals: tuple[type[Exception], ...] = (ValueError,)

    def valid_inputs(self) -> Sequence[bytes]:
        return self.seeds() if callable(self.seeds) else self.seeds

    def run(self, data: bytes, *, is_valid: bool = False) -> None:
        """Decode an input. Also raise an exception that was only logged, or that a `noexcept` function has dropped."""
        hidden, handler, hook = [], logging.Handler(), sys.unraisablehook
        handler.emit = lambda record: record.exc_info and hidden.append(record.exc_info[1])
        sys.unraisablehook = lambda event: hidden.append(event.exc_value)
        logging.root.addHandler(handler)
        try:
            with contextlib.suppress(*(() if is_valid else self.refusals)):
                self.decode(data)
        finally:
            logging.root.removeHandler(handler)
            sys.unraisablehook = hook
        if hidden:
            raise hidden[0]


def one_of(decoders: Sequence[Decoder]) -> Decoder:
    """Return a target whose first byte selects a decoder."""
    return Decoder(
        lambda data: decoders[sum(data[:1]) % len(decoders)].run(data[1:]),
        lambda: [bytes([number]) + seed for number, each in enumerate(decoders) for seed in each.valid_inputs()], (),
    )  # fmt: skip
