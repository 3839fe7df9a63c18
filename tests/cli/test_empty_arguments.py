"""An empty argument, as from a variable that is not set, removes no safeguard."""

import pytest

from fastkv.cli.transaction.text_format import read_lines
from fastkv.errors import RequestError
from tests.cli.in_process import run


@pytest.mark.parametrize("option", ["--ttl", "--lease", "--if-revision", "--db"])
def test_an_empty_option_is_refused(option: str) -> None:
    result = run("put", "k", "v", option, "")
    assert (result.exit_code, option in result.stderr) == (2, True)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("if \nthen del k", "line 1: `if` has no condition"),
        ("del --prefix= k", "--prefix= is empty"),
        ("put k v --ttl=", "--ttl= is empty"),
        ("put k v --prev=false", "--prev takes no value"),
    ],
)
def test_a_transaction_with_an_empty_argument_is_refused(text: str, message: str) -> None:
    with pytest.raises(RequestError, match=message):
        read_lines(text)
