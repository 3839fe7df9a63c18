"""Generate the stub of `fastkv/_core/codes.pxd`, and its pure-Python copy for the client.

python scripts/codes.py [--check]
"""

import argparse
import re
import sys
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1] / "fastkv"
NOTICE = "Generated from `_core/codes.pxd` by scripts/codes.py; do not edit."
STUB_HEAD = f"# {NOTICE}\nfrom enum import IntEnum\n"
CLASS_HEAD = 'class {0}(_Code):\n    """A copy of the compiled `{0}`."""\n\n'
MODULE_HEAD = f'''"""The client's protocol constants. {NOTICE}"""

from enum import IntEnum


class _Code(IntEnum):
    """Accepts unknown numbers, as Cython's enums do: a newer node may send them."""

    @classmethod
    def _missing_(cls, value: object) -> _Code | None:
        if not isinstance(value, int):
            return None
        member = int.__new__(cls, value)
        member._name_, member._value_ = str(value), value
        return member
'''


def read_enums(path: str) -> dict[str, dict[str, str]]:
    """Return the members of each `cpdef enum` in a file. The anonymous one has an empty name."""
    code = re.sub(r" *#.*", "", (PACKAGE / path).read_text())
    return {
        name: dict(line.strip().split(" = ") for line in body.splitlines() if line)
        for name, body in re.findall(r"^cpdef enum ?(\w*):\n((?: .*\n|\n)+)", code, re.MULTILINE)
    }


def render_class(head: str, members: dict[str, str]) -> str:
    """Return the source of an enum."""
    return head + "".join(f"    {member} = {value}\n" for member, value in members.items())


def generate() -> dict[Path, str]:
    """Return the text of both files. The client's copy has only the names that its codec mentions."""
    enums, copy = read_enums("_core/codes.pxd"), PACKAGE / "codec/codes.py"
    constants = enums.pop("")
    stub = [STUB_HEAD, "".join(f"{name}: int\n" for name in constants)]
    stub += [render_class(f"class {name}(IntEnum):\n", members) for name, members in enums.items()]

    enums["Cause"] = read_enums("_core/state/changes/history.pxd")["Cause"]
    used = {word for path in copy.parent.glob("*.py") if path != copy for word in re.findall(r"\w+", path.read_text())}
    module = [MODULE_HEAD, "".join(f"{name} = {value}\n" for name, value in constants.items() if name in used)]
    module += [render_class(CLASS_HEAD.format(name), members) for name, members in enums.items() if name in used]
    return {PACKAGE / "_core/codes.pyi": "\n".join(stub), copy: "\n\n".join(module)}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and fail if a file is outdated")
    only_checks = parser.parse_args().check
    for file, text in generate().items():
        if not only_checks:
            file.write_text(text)
        elif file.read_text() != text:
            sys.exit(f"{file} is outdated; run `python scripts/codes.py`")
