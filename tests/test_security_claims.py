"""The source keeps what `docs/security.md` says about logs and about parsers."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]


def sources(pattern: str) -> list[tuple[str, str]]:
    return [(path.name, path.read_text()) for path in (ROOT / "fastkv").rglob(pattern)]


def test_no_log_message_is_given_a_key_or_a_value():
    found = set()
    for name, source in sources("*.py") + sources("*.pyx"):
        for _, call in re.findall(r"^( +)_?log\.\w+\((.*(?:\n\1 .*)*)", source, re.MULTILINE):
            arguments = re.sub(r'"[^"]*"', lambda text: " ".join(re.findall("{.*?}", text[0])), call)
            if re.search(r"(\b|_)(key|value|element|field|record|channel)s?\b", arguments):
                found.add(name)
    assert found == {"live_settings.py"}        # the value of a setting


def test_the_listed_parsers_use_the_cursor_and_no_module_moves_it_past_its_check():
    paragraph = (ROOT / "docs" / "security.md").read_text().split("cursor.pxd)")[1].split("\n\n")[0]
    listed = re.findall(r"\(\.\./(\S+\.pyx)\)", paragraph)
    assert listed
    assert not [path for path in listed if "cursor_init(" not in (ROOT / path).read_text()]
    moves = re.compile(r"cursor\.(at\[|(at|end) [-+]?= )")
    assert [name for name, source in sources("*.pyx") + sources("*.pxd") if moves.search(source)] == ["cursor.pxd"]
