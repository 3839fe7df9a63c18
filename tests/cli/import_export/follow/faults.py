"""Interferes with a cutover that runs in the test's process."""

from collections.abc import Callable

import pytest

from fastkv.import_export.follow.cutover import Cutover
from fastkv.import_export.follow.errors import Disconnected


def before_the_pause(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    original = Cutover._finish

    def finish(self: Cutover, timeout_s: float) -> float:
        action()
        return original(self, timeout_s)

    monkeypatch.setattr(Cutover, "_finish", finish)


def fail_in_the_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise Disconnected("the link broke")

    before_the_pause(monkeypatch, lambda: monkeypatch.setattr(Cutover, "_catch_up", fail))
