"""Fixtures for the tests of commands."""

from functools import partial

import argon2
import pytest

from fastkv.service.access import authentication


@pytest.fixture
def cheap_passwords(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(argon2, "PasswordHasher", partial(argon2.PasswordHasher, 1, 8, 1))
    monkeypatch.setattr(authentication, "FAILURE_DELAY_S", 0)
