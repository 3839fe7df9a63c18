"""Every option for a duration or a size accepts a unit."""

from functools import reduce

import click
import pytest

from fastkv.cli import cli
from fastkv.cli.options import Quantity, Seconds
from tests.cli.in_process import every_command

SAMPLES = {
    "_s": ("0m30s", 30), "seconds": ("0m30s", 30), "timeout": ("30s", 30), "_ms": ("2s", 2000), "days": ("2160h", 90),
    "bytes": ("1Mi", 1 << 20),
}  # fmt: skip
"""An argument and its value, by the end of the parameter's name."""


def test_every_duration_and_size_accepts_a_unit():
    checked = 0
    for path in every_command():
        command = reduce(lambda group, name: group.get_command(click.Context(group), name), path, cli)
        for parameter in command.params:
            for suffix, (text, value) in SAMPLES.items():
                if parameter.name.endswith(suffix):
                    assert parameter.type.convert(text, parameter, None) == value, (path, parameter.name)
                    checked += 1
    assert checked > 50


@pytest.mark.parametrize("text", ["2.5", "1e3", "inf", "10."])
def test_a_plain_number_is_seconds(text):
    assert Seconds(min=0).convert(text, None, None) == float(text)


@pytest.mark.parametrize(
    ("kind", "text"), [(Seconds(min=1), "500ms"), (Seconds(), "5Mi"), (Seconds(), "nan"), (Quantity("d", 1), "36h")]
)
def test_a_unit_does_not_bypass_the_checks(kind, text):
    with pytest.raises(click.BadParameter):
        kind.convert(text, None, None)
