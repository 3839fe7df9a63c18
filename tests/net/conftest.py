"""Runs coroutine tests with the hooks of the client tests."""

from tests.client.conftest import pytest_generate_tests, pytest_pyfunc_call

__all__ = ["pytest_generate_tests", "pytest_pyfunc_call"]
