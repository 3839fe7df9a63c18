"""Fuzz each decoder for a given time. `scripts/fuzz.sh` documents the usage and keeps the findings."""

from __future__ import annotations

import argparse
import contextlib
import io
import os
import signal
import sys
from pathlib import Path

import atheris

with contextlib.redirect_stderr(io.StringIO()), atheris.instrument_imports(include=["fastkv"]):
    from tests.fuzz.decoders import DECODERS, Decoder

LONGEST = 4096
"""Longer inputs are slower and find nothing more."""
RESEED_EVERY = 4
"""One in this many inputs is derived from a corpus file, regardless of libFuzzer's choice."""


def main() -> int:
    """Fuzz the selected decoders in order, each in its own process. Return 1 if any fails."""
    parser = argparse.ArgumentParser(prog="scripts/fuzz.sh", description="Fuzz the decoders of fastkv.")
    parser.add_argument("decoder", nargs="*", help="which (default: all); --list names them")
    parser.add_argument("--seconds", type=int, default=3600, help="of processor time for each (default: %(default)s)")
    parser.add_argument("--again", type=Path, help="only give this file to the decoder, and show what it does")
    parser.add_argument("--list", action="store_true", help="name all decoders")
    parser.add_argument("--into", type=Path, default=Path("build/fuzzed"), help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.list:
        print("\n".join(DECODERS))
        return 0
    if unknown := set(args.decoder) - set(DECODERS):
        parser.error(f"there is no decoder {min(unknown)!r}; --list names them")
    broken = []
    for name in args.decoder or DECODERS:
        print(f"== {name}", flush=True)
        child = os.fork()
        if not child:
            fuzz(name, DECODERS[name], args.seconds, args.again, args.into)
        _, status, used = os.wait4(child, 0)
        print(f"{name}: {used.ru_utime + used.ru_stime:.1f} s of processor time", flush=True)
        if status:
            broken.append(name)
    print(f"broken: {', '.join(broken)}; see {args.into}/found" if broken else "nothing found")
    return bool(broken)


def fuzz(name: str, decoder: Decoder, seconds: int, again: Path | None, into: Path) -> None:
    """Fuzz one decoder in this process, and exit."""
    corpus = into / "corpus" / name
    for directory in (corpus, into / "found"):
        directory.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(decoder.seeds):
        (corpus / f"seed-{number}").write_bytes(seed)

    known = [file.read_bytes() for file in sorted(corpus.iterdir())]

    def mutate(data: bytes, most_bytes: int, chance: int) -> bytes:
        # libFuzzer drops a file that adds no coverage. It cannot see compiled code, and with gcc's sanitizer it sees
        # nothing at all: it would then start from a single byte and never pass a decoder's first check.
        if len(data) <= 1 or chance % RESEED_EVERY == 0:
            data = known[chance // RESEED_EVERY % len(known)][:most_bytes]
        return bytes(atheris.Mutate(data, most_bytes))

    def decode(data: bytes) -> None:
        with contextlib.suppress(*decoder.refusals):
            decoder.decode(data)

    what = [str(again)] if again else [str(corpus), f"-max_len={LONGEST}"]
    found = f"-artifact_prefix={into}/found/{name.replace(' ', '-')}-"
    atheris.Setup([sys.argv[0], *what, found, "-print_final_stats=1", "-verbosity=0"], decode, custom_mutator=mutate)
    # libFuzzer's own limit uses wall time, which means little on a busy machine. SIGUSR1 makes it exit cleanly.
    signal.signal(signal.SIGPROF, lambda *_: signal.raise_signal(signal.SIGUSR1))
    signal.setitimer(signal.ITIMER_PROF, seconds, 1)
    atheris.Fuzz()


if __name__ == "__main__":
    sys.exit(main())
