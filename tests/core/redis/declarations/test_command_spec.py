"""A declaration that leaves out or misspells a flag fails when its module is imported."""

import pytest

from fastkv._core.redis.declarations.command_spec import Spec, Subcommands
from fastkv._core.redis.declarations.key_specs import NO_KEYS, ONE_KEY, SECOND_ARGUMENT, StreamKeys


@pytest.mark.parametrize(
    ("arguments", "options", "message"),
    [
        ((ONE_KEY,), {}, "both the keys and their flags"),
        ((StreamKeys(),), {}, "both the keys and their flags"),
        ((NO_KEYS, "RO"), {}, "both the keys and their flags"),
        ((ONE_KEY, "RW variable_flags"), {}, "key_flags_for"),
        ((ONE_KEY, "RO", "RW acess"), {}, "invalid key flag 'acess'"),
        ((), {"flags": "fast quick"}, "invalid flag 'quick'"),
        ((), {"tips": "request_policy:agg_sum"}, "invalid tip"),
        ((), {"categories": "hashes"}, "invalid category"),
    ],
)
def test_an_incomplete_or_misspelt_spec_is_rejected(arguments, options, message):
    with pytest.raises(ValueError, match=message):
        Spec(*arguments, **{"flags": "", **options})


def test_subcommands_have_their_keys_in_one_place():
    usage = Spec(SECOND_ARGUMENT, "RO", flags="")
    assert Subcommands(help=Spec(flags=""), usage=usage).keys == SECOND_ARGUMENT
    with pytest.raises(ValueError, match="different places"):
        Subcommands(usage=usage, other=Spec(ONE_KEY, "RO", flags=""))
