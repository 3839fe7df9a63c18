"""scripts/tidy.py reports each kind of problem. scripts/test.sh runs it on the project as a lint step."""

import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).parents[1] / "scripts" / "tidy.py"
# The forbidden texts are split so that this file passes.
FAULTY = {
    "crlf.txt": ("a\r\n", "line 1: carriage return"),
    "tab.txt": ("a\n\tb\n", "line 2: tab"),
    "space.txt": ("a \n", "line 1: trailing whitespace"),
    "end.txt": ("a", "line 1: no newline"),
    "later.txt": ("TO" + "DO\n", "line 1: unfinished work"),
    "path.txt": ("/ho" + "me/ada\n", "line 1: path of one particular machine"),
    "install.txt": ("pip install fast" + "kv\n", "names another project's package"),
    "unpublished.txt": ("pip install 'fast" + "kv-raft[otel]'\n", "names another project's package"),
    "extra.txt": ("needs fast" + "kv[chaos]\n", "names another project's package"),
    "page.md": ("[a](gone.md)\n", "broken link to gone.md"),
    "bare.py": ("x = 1\n", "the module has no docstring"),
    "fastkv/public.py": ('"""A module."""\ndef get(): ...\n', "get has no docstring"),
    "fastkv/core.pyx": ('"""A module."""\n', "the module has no .pyi stub"),
    "fastkv/core.pxd": ("cdef int x\n", "the file does not start with a comment"),
    "run.sh": ("#!/usr/bin/env bash\nset -euo pipefail\n", "the script is not executable"),
}


def test_each_problem_is_reported_and_a_long_clean_file_is_not(tmp_path):
    (tmp_path / "fastkv").mkdir()
    (tmp_path / "long.py").write_text('"""pip install ."""\n' + "x = 1\n" * 1000)
    for name, (text, _) in FAULTY.items():
        (tmp_path / name).write_bytes(text.encode())
    done = subprocess.run([sys.executable, SCRIPT, tmp_path], capture_output=True, text=True)
    assert done.returncode == 1
    assert [name for name, (_, problem) in FAULTY.items() if f"{name}: {problem}" not in done.stdout] == []
    assert done.stdout.endswith(f"{len(FAULTY)} problems in {len(FAULTY) + 1} files\n")
