"""Fuzz each decoder for a given time. `scripts/fuzz.sh` documents the usage and keeps the findings."""

import argparse
import contextlib
import io
import os
import random
import signal
import sys
from pathlib import Path

import atheris

with contextlib.redirect_stderr(io.StringIO()), atheris.instrument_imports(include=["fastkv"]):
    from tests.fuzz.decoders import DECODERS, TARGETS
    from tests.fuzz.target import Decoder

LONGEST = 4096
"""Longer inputs are slower and find nothing more."""
HANG_S = 120


def main() -> int:
    """Fuzz the selected decoders in order, each in its own process. Return 1 if any fails."""
    parser = argparse.ArgumentParser(prog="scripts/fuzz.sh", description="Fuzz the decoders of fastkv.")
    parser.add_argument("decoder", nargs="*", help="which (default: all); --list names them")
    parser.add_argument("--seconds", type=int, default=600, help="of processor time for each (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=random.randrange(1, 2**31), help="of the mutations")
    parser.add_argument("--again", type=Path, help="only give this file to the decoder, and show what it does")
    parser.add_argument("--list", action="store_true", help="name all decoders")
    parser.add_argument("--into", type=Path, default=Path("build/fuzzed"), help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.list:
        print("\n".join(TARGETS))
        return 0
    if unknown := set(args.decoder) - set(DECODERS | TARGETS):
        parser.error(f"there is no decoder {min(unknown)!r}; --list names them")
    broken = []
    for name in args.decoder or TARGETS:
        print(f"== {name}, seed {args.seed}", flush=True)
        child = os.fork()
        if not child:
            fuzz(name, (DECODERS | TARGETS)[name], args.seconds, args.seed, args.again, args.into)
        _, status, used = os.wait4(child, 0)
        print(f"{name}: {used.ru_utime + used.ru_stime:.1f} s of processor time", flush=True)
        if status:
            broken.append(name)
    print(f"broken: {', '.join(broken)}; see {args.into}/found" if broken else "nothing found")
    return bool(broken)


def fuzz(name: str, decoder: Decoder, seconds: int, seed: int, again: Path | None, into: Path) -> None:
    """Fuzz one decoder in this process, and exit."""
    corpus = into / "corpus" / name
    for directory in (corpus, into / "found"):
        directory.mkdir(parents=True, exist_ok=True)
    for number, data in enumerate(decoder.valid_inputs()):
        (corpus / f"seed-{number}").write_bytes(data)

    what = [str(again)] if again else [str(corpus), f"-max_len={LONGEST}", f"-seed={seed}", f"-timeout={HANG_S}"]
    found = f"-artifact_prefix={into}/found/{name.replace(' ', '-')}-"
    # The default schedule would spend most of the time on searching the many branches of generated code.
    flags = ["-entropic=0", "-detect_leaks=0", "-print_final_stats=1", "-verbosity=0"]
    atheris.Setup([sys.argv[0], *what, found, *flags], decoder.run)
    # libFuzzer's own limit uses wall time, which means little on a busy machine. SIGUSR1 makes it exit cleanly.
    signal.signal(signal.SIGPROF, lambda *_: signal.raise_signal(signal.SIGUSR1))
    signal.setitimer(signal.ITIMER_PROF, seconds, 1)
    atheris.Fuzz()


if __name__ == "__main__":
    sys.exit(main())
