"""Build fastkv's extension modules, or a pure-Python package on a machine that cannot build the server.

Cython compiles every `.pyx` below `fastkv/_core/`. mypyc compiles the Python modules that `fastkv/compiled.py` lists
into one library. All directives and compiler flags are in this file; docs/adr/0045 explains the choices.

Environment variables:

    FASTKV_CLIENT_ONLY=1  build no extension modules: the client and its commands, without the server
    FASTKV_CLIENT_ONLY=0  require the server: fail if this machine cannot build it
    FASTKV_DEBUG=1        enable index checks, `assert` and the undefined-behaviour sanitizer; skip mypyc
    FASTKV_ONLY=a,b       with `build_ext --inplace`, build only these modules; `core` means all Cython modules, and
                          `mypyc` the mypyc library
    CFLAGS                an `-O` flag overrides the optimisation level

Sources are translated to C only when modules are built, so a source distribution contains no generated code.
"""

import contextlib
import functools
import gc
import itertools
import multiprocessing
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.errors import CCompilerError

CORE = Path("fastkv/_core")
SHARED_MODULE = "fastkv._core._shared"
"""Cython's utility code, such as memoryviews, which would otherwise be compiled into each module that uses it."""
DEBUG = os.environ.get("FASTKV_DEBUG") == "1"
MODE = "debug" if DEBUG else "release"
# "turn" is the name that 0.2 used for the mypyc library.
ONLY = ["mypyc" if name == "turn" else name for name in os.environ.get("FASTKV_ONLY", "").split(",") if name]
CPUS = len(os.sched_getaffinity(0)) if sys.platform == "linux" else 1
MIN_SAVED_BYTES = 10_000
"""Analysing fewer declarations takes less time than a fork."""

LEVEL_IN_CFLAGS = any(flag.startswith("-O") for flag in os.environ.get("CFLAGS", "").split())
COLD = '__attribute__((cold, optimize("O0")))'      # for module initialisation, which runs once
# Warnings about generated code help no user, and some of them take longer than the compilation.
RELEASE_FLAGS = ["-g0", "-w", "-Wno-all"]
CYTHON_FLAGS = [*RELEASE_FLAGS, "-fno-strict-aliasing", f"-DCYTHON_SMALL_CODE={COLD}"]
MYPYC_FLAGS = [*RELEASE_FLAGS, "-fvisibility=hidden"]
INNER_LOOPS = {
    "apply", "changes", "collection", "command", "command_ingress", "command_table", "connection", "context",
    "dispatcher", "effects", "engine", "history", "keyspace", "lmdb_verify", "memtable", "patch", "pipeline",
    "point_read", "redis_connection", "reply", "requests", "resp", "state_hash", "tree", "tree_node", "workspace",
}  # fmt: skip
"""The Cython modules that are compiled with -O2. All other code gets -O1, which compiles in about 60 % of the time."""
SKIPPED_PASSES = [
    "dse", "ipa-modref", "move-loop-invariants", "tree-bit-ccp", "tree-dse", "tree-loop-optimize", "tree-pta",
    "tree-sink", "tree-slsr",
]  # fmt: skip
"""These take a tenth of the time of GCC's -O1, and find little to improve between calls into CPython."""
ALSO_SKIPPED_FOR_CYTHON = ["if-conversion", "if-conversion2", "thread-jumps"]
"""Cython's code gains nothing from these, but without them mypyc's costs a request 3 % more instructions."""
SANITIZER = ["-fsanitize=undefined"]
if "clang" in os.environ.get("CC", ""):     # Cython's own code adds 0 to null pointers, and casts function pointers
    SANITIZER.append("-fno-sanitize=pointer-overflow,function")
DEBUG_FLAGS = [
    "-O0", "-g", *SANITIZER, "-fno-sanitize-recover=undefined", "-Werror=shift-count-overflow",
    "-Wno-misleading-indentation", "-Wno-unused-function",
    "-fno-wrapv", "-fstrict-overflow",      # Python's own flags define signed overflow, and so hide it
]  # fmt: skip

DIRECTIVES: dict[str, object] = {
    "language_level": "3",
    "embedsignature": True,
    "embedsignature.format": "clinic",
    "binding": False,
    "auto_pickle": False,
    "emit_code_comments": DEBUG,
    "freethreading_compatible": False,
    "boundscheck": DEBUG,
    "wraparound": False,
    "initializedcheck": DEBUG,
    # Off in the debug build too: None checks forbid attributes of `self` without the GIL, and overflow checks reject
    # the wraparound that hashes rely on. The sanitizer catches signed overflow.
    "nonecheck": False,
    "overflowcheck": False,
    "cdivision": not DEBUG,
}


def find_compiler() -> str | None:
    """Return the C compiler's command: CC if set, else the one that built Python, else any installed one."""
    if os.environ.get("CC"):
        return os.environ["CC"]      # an explicit choice that does not work is an error, not a reason to fall back
    candidates = [sysconfig.get_config_var("CC") or "cc", "cc", "gcc", "clang"]
    return next((command for command in candidates if shutil.which(shlex.split(command)[0])), None)


def missing_prerequisite() -> str | None:
    """Return what this machine lacks to build the server, or None. A compiler that fails does not count as missing."""
    if sys.platform != "linux" or sys.implementation.name != "cpython":
        return "CPython on Linux"
    if find_compiler() is None:
        return "a C compiler"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's headers (Python.h)"
    return None


def builds_server() -> bool:
    """Decide between the complete package and the client alone."""
    client_only = os.environ.get("FASTKV_CLIENT_ONLY")
    if client_only == "1":
        return False
    missing = missing_prerequisite()
    if missing and client_only == "0":
        sys.exit(f"cannot build the fastkv server: it requires {missing}")
    if missing:
        print(f"warning: building only the fastkv client: the server requires {missing}", file=sys.stderr)
    return missing is None


def core_sources() -> list[Path]:
    """Return the Cython sources to build, largest first. Exit if one is missing."""
    found = sorted(CORE.rglob("*.pyx"), key=lambda path: (-path.stat().st_size, path))
    missing = {stub.with_suffix(".pyx") for stub in CORE.rglob("*.pyi")} - set(found)
    if missing or not found:
        lacking = ", ".join(sorted(str(path.relative_to(CORE)) for path in missing))
        sys.exit(f"{CORE} lacks sources of the compiled core: {lacking or 'all of them'}")
    unknown = set(ONLY) - {"core", "mypyc", *(path.stem for path in found)}
    if unknown:
        sys.exit(f"FASTKV_ONLY names modules that do not exist: {', '.join(sorted(unknown))}")
    return [path for path in found if not ONLY or "core" in ONLY or path.stem in ONLY]


def module_name(path: str | Path) -> str:
    """Return the dotted name of a source file's module."""
    return ".".join(Path(path).with_suffix("").parts)


@functools.cache
def flags_to_skip(*passes: str) -> list[str]:
    """Return the flags that turn these passes off, or none if the compiler does not know them."""
    flags = [f"-fno-{name}" for name in passes]
    command = f"{find_compiler()} {shlex.join(flags)} -fsyntax-only -x c {os.devnull}"
    return [] if subprocess.run(command, shell=True, capture_output=True).returncode else flags


def optimisation(module: str) -> list[str]:
    """Return the optimisation flags for a module of the release build."""
    if LEVEL_IN_CFLAGS:
        return []
    if module.rpartition(".")[2] in INNER_LOOPS:
        return ["-O2"]
    skipped = SKIPPED_PASSES if module.endswith("__mypyc") else SKIPPED_PASSES + ALSO_SKIPPED_FOR_CYTHON
    return ["-O1", *flags_to_skip(*skipped)]


def cython_extensions() -> list[Extension]:
    """Return one extension for each Cython source, and the shared utility module."""
    modules = {module_name(path): [str(path)] for path in core_sources()}
    return [
        Extension(
            name,
            sources,
            define_macros=[] if DEBUG else [("CYTHON_WITHOUT_ASSERTIONS", "1")],
            extra_compile_args=DEBUG_FLAGS if DEBUG else [*optimisation(name), *CYTHON_FLAGS],
            extra_link_args=SANITIZER if DEBUG else [],
            libraries=["pthread"],
        )
        for name, sources in {SHARED_MODULE: [], **modules}.items()
    ]


def mypyc_extensions() -> list[Extension]:
    """Return the mypyc library, followed by the small loader that is placed beside each of its sources."""
    if DEBUG or (ONLY and "mypyc" not in ONLY):
        return []
    listed = runpy.run_path("fastkv/compiled.py")
    paths = [f"fastkv/{source}" for source in listed["SOURCES"]]
    library = Extension(f"fastkv.{listed['LIBRARY']}", paths)
    return [library, *(Extension(module_name(path), [path]) for path in paths)]


def is_newer_than(target: Path, sources: Iterable[Path]) -> bool:
    """Return whether `target` exists and none of `sources` has changed since it was written."""
    return target.exists() and all(source.stat().st_mtime <= target.stat().st_mtime for source in sources)


def find_declarations(sources: list[str]) -> dict[str, set[str]]:
    """Return the files that each Cython source, and each `.pxd`, cimports directly or indirectly."""
    from Cython.Build.Dependencies import create_dependency_tree

    # For each cimported name in each file, Cython would search every directory of sys.path. `cythonize` uses this too.
    tree = create_dependency_tree()
    known = {module_name(path): str(path) for path in CORE.rglob("*.pxd")}
    search = functools.cache(lambda name, find=tree.find_pxd: find(name, "setup.py"))
    tree.find_pxd = lambda name, filename=None: known.get(name) if name.startswith("fastkv.") else search(name)
    paths = [*sources, *sorted(known.values())]
    return {path: set(map(os.path.relpath, tree.all_dependencies(path))) for path in paths}


class SharingTranslator:
    """Translates Cython sources on all CPUs, and analyses the declarations that several of them cimport only once.

    Cython would spend half of its time on analysing the same `.pxd` files for each module. A context cannot be used for
    two modules, so each gets a copy through fork(). If one fails, `cythonize` tries again and reports the error.
    """

    def __init__(self, needs: dict[str, set[str]], directory: Path) -> None:
        from Cython.Compiler import Errors, Main

        Errors.init_thread()
        self._needs, self._directory, self._run_pipeline = needs, directory, Main.run_pipeline
        self._options = Main.CompilationOptions(
            compiler_directives=DIRECTIVES, include_path=["."], shared_utility_qualified_name=SHARED_MODULE
        )
        self._context = Main.Context.from_options(self._options)
        self._processes = multiprocessing.get_context("fork")
        self._cpus, self._started = self._processes.Semaphore(CPUS), self._processes.Value("i")
        self._size = functools.cache(os.path.getsize)
        self._sources = [path for path in needs if path.endswith(".pyx")]

    def run(self) -> None:
        """Translate all sources."""
        self._context.find_module("libc.stdint")    # which initialises the compiler before any fork
        self._split(self._sources, set())

    def _split(self, sources: list[str], analysed: set[str]) -> None:
        """Start a process for each group of sources that share further declarations, and for each other source."""
        needs = self._needs
        cost = {pxd: sum(map(self._size, needs[pxd] - analysed)) for pxd in needs if pxd.endswith(".pxd")}

        def users(pxd: str) -> list[str]:
            return [pyx for pyx in sources if pxd in needs[pyx] and pyx.replace(".pyx", ".pxd") not in needs[pxd]]

        def saving(pxd: str) -> int:
            return (len(users(pxd)) - 1) * cost[pxd]

        while saving(best := max(cost, key=saving)) > MIN_SAVED_BYTES:
            group = users(best)
            self._fork(self._analyse, best, group, analysed | needs[best])
            sources = [pyx for pyx in sources if pyx not in group]
        for source in sources:
            self._fork(self._translate, source)
        for child in multiprocessing.active_children():
            child.join()

    def _fork(self, work: Callable[..., None], *arguments: object) -> None:
        self._cpus.acquire(timeout=60)      # `work` releases it, unless its process is killed
        self._processes.Process(target=work, args=arguments).start()

    def _analyse(self, pxd: str, sources: list[str], analysed: set[str]) -> None:
        gc.disable()        # a collection would copy every page that is shared with the parent
        try:
            self._context.find_module(module_name(pxd))
        finally:
            self._cpus.release()
        self._split(sources, analysed)

    def _translate(self, source: str) -> None:
        try:
            with self._started.get_lock():
                self._started.value += 1
                print(f"[{self._started.value}/{len(self._sources)}] Cythonizing {source}", flush=True)
            output = self._directory / Path(source).with_suffix(".c")
            output.parent.mkdir(parents=True, exist_ok=True)
            self._options.output_file = str(output)
            self._run_pipeline(source, self._options, module_name(source), self._context)
        finally:
            self._cpus.release()


@contextlib.contextmanager
def translating_with_cython(modules: list[Extension]) -> Iterator[None]:
    """Translate the changed Cython sources to C, and point `modules` to the C files at the end of the block.

    A first build translates while the block runs.
    """
    from Cython.Build import cythonize

    directory = Path(f"build/cython-{MODE}")
    if not is_newer_than(directory, [Path("setup.py")]) and directory.exists():
        shutil.rmtree(directory)        # Cython does not notice changed directives
    needs = find_declarations([path for module in modules for path in module.sources])
    if directory.exists():
        yield
    else:
        process = multiprocessing.get_context("fork").Process(target=SharingTranslator(needs, directory).run)
        process.start()
        yield
        process.join()
    translated = cythonize(
        modules,
        compiler_directives=DIRECTIVES,
        shared_utility_qualified_name=SHARED_MODULE,
        build_dir=str(directory),
        nthreads=CPUS,
    )
    by_name = {result.name: result for result in translated}
    for module in modules:
        module.sources = by_name[module.name].sources


def translate_with_mypyc(modules: list[Extension]) -> None:
    """Translate the listed Python modules to C, and point `modules` to the C files."""
    from mypyc.build import mypycify

    library = modules[0]
    print(f"[1/1] Translating {len(library.sources)} Python modules with mypyc", flush=True)
    # Ignore other packages' types, which an isolated build does not have, so that every build generates the same code.
    options = ["--config-file=", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent"]
    translated = mypycify(
        [*options, "--cache-dir=build/mypyc/cache", *library.sources],
        group_name=library.name.removesuffix("__mypyc"),
        target_dir="build/mypyc",
    )
    by_name = {result.name: result for result in translated}
    for module in modules:
        result = by_name[module.name]
        module.sources, module.include_dirs = result.sources, result.include_dirs
        module.depends = [*result.depends, "setup.py"]
        kept = [flag for flag in result.extra_compile_args if not flag.startswith(("-O", "-g", "-Werror"))]
        module.extra_compile_args = [*kept, *optimisation(library.name), *MYPYC_FLAGS]
    code = "".join(Path(source).read_text() for source in library.sources)
    cold = Path("build/mypyc/cold.h")
    cold.write_text("".join(f"{COLD} {name};\n" for name in re.findall(r"char CPyDef_\w+__top_level__\(void\)", code)))
    library.extra_compile_args += ["-include", str(cold)]


def remove_obsolete_modules(root: Path, modules: list[Extension]) -> None:
    """Delete what earlier builds left of modules that are not compiled any more: it would shadow their sources."""
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    current = {root / (module.name.replace(".", "/") + suffix) for module in modules}
    for path in set(root.glob(f"fastkv/**/*{suffix}")) - current:
        path.unlink()


class BuildExtensions(build_ext):
    """Translates the sources to C and compiles them on all CPUs, reporting progress."""

    def finalize_options(self) -> None:
        self.build_temp = self.build_temp or f"build/temp-{MODE}"
        super().finalize_options()
        self.parallel = self.parallel or CPUS     # set here because an editable install drops the options of `setup`

    def run(self) -> None:
        if ONLY and not self.inplace:
            sys.exit("FASTKV_ONLY builds a part of the core, for `build_ext --inplace`; a package needs all of it")
        if not ONLY:
            for root in (self.build_lib, ".") if self.inplace else (self.build_lib,):
                remove_obsolete_modules(Path(root), self.extensions)
        os.environ["CC"] = find_compiler() or "cc"
        gc.set_threshold(100_000, 50, 100)      # both translators build large trees and little garbage
        core = [module for module in self.extensions if module.name.startswith("fastkv._core.")]
        python = [module for module in self.extensions if module not in core]
        library = Path(self.get_ext_fullpath(python[0].name)) if python else None
        if library and self._is_current():
            self.extensions, library = core, None
        with translating_with_cython(core):
            if library:
                translate_with_mypyc(python)
        gc.freeze()     # collecting the translators' trees would delay the exit by seconds
        self._finished = itertools.count(1)
        try:
            super().run()
        except CCompilerError as error:
            sys.exit(f"compiling fastkv failed: {error}\nTo install only the client, set FASTKV_CLIENT_ONLY=1.")
        if library:
            library.touch()     # it is current even if a changed source generated the same C code

    def build_extensions(self) -> None:
        """Precompile Python.h for each set of flags that many modules use. It is most of a small module's code."""
        by_flags: dict[tuple[str, ...], list[Extension]] = {}
        for module in self.extensions:
            by_flags.setdefault(tuple(module.extra_compile_args), []).append(module)
        for number, (flags, modules) in enumerate(by_flags.items()):
            if len(modules) > CPUS:
                header = Path(self.build_temp, f"python-{number}.h")
                header.parent.mkdir(parents=True, exist_ok=True)
                header.write_text("#define PY_SSIZE_T_CLEAN\n#include <Python.h>\n")
                includes = [f"-I{directory}" for directory in self.include_dirs]
                command = [*self.compiler.compiler_so, *includes, *flags, "-c", str(header), "-o", f"{header}.gch"]
                try:
                    subprocess.run(command, check=True)
                except (OSError, subprocess.CalledProcessError) as error:
                    raise CCompilerError(error) from None
                for module in modules:
                    module.extra_compile_args = [*flags, "-include", str(header)]
        super().build_extensions()

    def build_extension(self, module: Extension) -> None:
        super().build_extension(module)
        print(f"[{next(self._finished)}/{len(self.extensions)}] Compiled {module.name}\n", end="", flush=True)

    def _is_current(self) -> bool:
        """Return whether mypyc can be skipped."""
        if not self.inplace or self.force or self.editable_mode:
            return False
        return not runpy.run_path("fastkv/compiled.py")["needs_build"]()


if __name__ == "__main__":      # the processes that translate may import this file
    # The mypyc library takes longest, so it starts first. Its small loaders fill the gaps at the end.
    python, core = (mypyc_extensions(), cython_extensions()) if builds_server() else ([], [])
    setup(ext_modules=[*python[:1], *core, *python[1:]], cmdclass={"build_ext": BuildExtensions})
