"""The only code with AVX instructions leaves the CPU fit for the SSE code that follows."""

import platform
import re
import subprocess

import pytest

from fastkv._core.state.store import lmdb_search, page_checksums


@pytest.mark.skipif(platform.machine() != "x86_64", reason="only x86-64 has AVX")
@pytest.mark.may_skip
@pytest.mark.parametrize("module", [lmdb_search, page_checksums], ids=["search", "checksums"])
def test_each_function_with_avx_clears_the_upper_halves(module):
    listing = subprocess.run(["objdump", "-d", module.__file__], capture_output=True, text=True, check=True).stdout
    functions = [function for function in listing.split("\n\n") if re.search(r"%[yz]mm", function)]
    assert functions
    assert all("vzeroupper" in function for function in functions)
