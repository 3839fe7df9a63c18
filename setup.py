"""Builds what is compiled of fastkv. Cython makes an extension module of every `.pyx` below `fastkv/_core/`, and mypyc
one library of the Python modules of a node's turn, which `fastkv/compiled.py` lists.

The directives of all modules stand here and nowhere else, so that one place decides what is checked. Two builds:

* the release build (default): no bounds checks, C division, assertions off, no debugging information;
* the debug build (`FASTKV_DEBUG=1`): bounds, None and overflow checks, assertions and line tracing on, not optimised.
  It leaves the turn to the interpreter.

`FASTKV_ONLY=entry,buffer` builds just those modules, for quick work on one of them; `turn` names the library, `core`
all the others. An `-O` in `CFLAGS` takes the place of this file's.

The Cython sources are translated when modules are built, and not before: so a source distribution has the sources
themselves, and whoever builds from it builds all of them, or is told what is missing.
"""

import os
import runpy
import sys
from pathlib import Path

from Cython.Build import cythonize
from mypyc.build import mypycify
from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

CORE = Path("fastkv/_core")
DEBUG = os.environ.get("FASTKV_DEBUG") == "1"
ONLY = [name for name in os.environ.get("FASTKV_ONLY", "").split(",") if name]
PROCESSORS = os.cpu_count() or 1

OWN_LEVEL = any(flag.startswith("-O") for flag in os.environ.get("CFLAGS", "").split())
RELEASE_ARGS = [*([] if OWN_LEVEL else ["-O3"]), "-g0", "-fno-strict-aliasing"]
SANITIZER = ["-fsanitize=undefined"]
DEBUG_ARGS = ["-O0", "-g", *SANITIZER, "-fno-sanitize-recover=undefined", "-Werror=shift-count-overflow"]

DIRECTIVES: dict[str, object] = {
    "language_level": "3",
    "embedsignature": True,
    "freethreading_compatible": False,
    "boundscheck": DEBUG,
    "wraparound": False,
    "initializedcheck": DEBUG,
    # Not in the debug build either: None checks forbid attributes of `self` without the GIL, and overflow checks would
    # refuse the wraparound that hashes are made of. Overflow of signed numbers is the sanitizer's.
    "nonecheck": False,
    "overflowcheck": False,
    "cdivision": not DEBUG,
    "linetrace": DEBUG,
    "profile": DEBUG,
}


def sources() -> list[Path]:
    """The modules to build. Ends the build where the source of one is missing: without it nothing would start."""
    found = sorted(CORE.rglob("*.pyx"))
    missing = {stub.with_suffix(".pyx") for stub in CORE.rglob("*.pyi")} - set(found)
    if missing or not found:
        lacking = ", ".join(sorted(str(path.relative_to(CORE)) for path in missing))
        sys.exit(f"{CORE} lacks sources of the compiled core: {lacking or 'all of them'}")
    unknown = set(ONLY) - {"core", "turn", *(path.stem for path in found)}
    if unknown:
        sys.exit(f"FASTKV_ONLY names modules that do not exist: {', '.join(sorted(unknown))}")
    return [path for path in found if not ONLY or "core" in ONLY or path.stem in ONLY]


def extension(source: Path) -> Extension:
    macros = [("CYTHON_TRACE_NOGIL", "1")] if DEBUG else [("CYTHON_WITHOUT_ASSERTIONS", "1")]
    return Extension(
        ".".join(source.with_suffix("").parts),
        [str(source)],
        define_macros=macros,
        extra_compile_args=DEBUG_ARGS if DEBUG else RELEASE_ARGS,
        extra_link_args=SANITIZER if DEBUG else [],
        libraries=["pthread"],
    )


def turn() -> list[Extension]:
    """The library, and for each of its modules a small one that stands beside the source and loads it."""
    if DEBUG or (ONLY and "turn" not in ONLY):
        return []
    listed = runpy.run_path("fastkv/compiled.py")
    paths = [f"fastkv/{source}" for source in listed["SOURCES"]]
    library = Extension(f"fastkv.{listed['LIBRARY']}", paths)
    return [library, *(Extension(path.removesuffix(".py").replace("/", "."), [path]) for path in paths)]


CORE_MODULES = [extension(source) for source in sources()]
TURN = turn()


def translate_core() -> None:
    translated = cythonize(
        CORE_MODULES,
        compiler_directives=DIRECTIVES,
        build_dir=f"build/cython-{'debug' if DEBUG else 'release'}",
        force=DEBUG,
        nthreads=PROCESSORS,
    )
    for module, in_c in zip(CORE_MODULES, translated, strict=True):
        module.sources = in_c.sources


def translate_turn() -> None:
    # Without other packages' types, which an isolated build does not have: so every build makes the same code.
    options = ["--config-file=", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent"]
    translated = mypycify(
        [*options, "--cache-dir=build/mypyc/cache", *TURN[0].sources],
        group_name=TURN[0].name.removesuffix("__mypyc"),
        target_dir="build/mypyc",
    )
    by_name = {in_c.name: in_c for in_c in translated}
    for module in TURN:
        in_c = by_name[module.name]
        module.sources, module.depends, module.include_dirs = in_c.sources, in_c.depends, in_c.include_dirs
        kept = [flag for flag in in_c.extra_compile_args if not flag.startswith(("-O", "-g", "-Werror"))]
        module.extra_compile_args = [*kept, *([] if OWN_LEVEL else ["-O2"]), "-g0", "-fvisibility=hidden"]


class BuildCore(build_ext):
    """Translates the sources of all modules to C, and compiles them."""

    def finalize_options(self) -> None:
        super().finalize_options()
        self.parallel = self.parallel or PROCESSORS     # here, as an editable installation drops what `setup` is told

    def run(self) -> None:
        if ONLY and not self.inplace:
            sys.exit("FASTKV_ONLY builds a part of the core, for `build_ext --inplace`; a package needs all of it")
        translate_core()
        if TURN:
            translate_turn()
        super().run()
        if TURN:
            os.utime(self.get_ext_fullpath(TURN[0].name))       # it is current, also if a source has changed no code


if __name__ == "__main__":      # the processes that translate may import this file
    temporary = f"build/temp-{'debug' if DEBUG else 'release'}"
    setup(
        ext_modules=TURN + CORE_MODULES,      # the longest first
        cmdclass={"build_ext": BuildCore},
        options={"build_ext": {"build_temp": temporary}},
    )
