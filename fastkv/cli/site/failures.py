"""Lets a command continue with the other shards after one has failed, and reports all failures at the end."""

import sys
from collections.abc import Callable, Mapping
from typing import Any

from fastkv.cli.output import Exit, exit_status_for, print_error, print_json
from fastkv.cli.site.survey import Cluster
from fastkv.errors import FastKVError


class Failures:
    """The first error of each cluster."""

    def __init__(self) -> None:
        self.clusters: dict[str, Cluster] = {}
        """The clusters that the command has found so far."""
        self._errors: dict[str, FastKVError] = {}

    def add(self, name: str, error: FastKVError) -> None:
        """Record that a cluster has failed."""
        self._errors.setdefault(name, error)

    def each[Given, Result](self, given: Mapping[str, Given], step: Callable[[Given], Result]) -> dict[str, Result]:
        """Run a step for each cluster, and return the results of those for which it has succeeded."""
        results = {}
        for name, each in given.items():
            try:
                results[name] = step(each)
            except FastKVError as error:
                self.add(name, error)
        return results

    def describe(self) -> list[str]:
        """Return a line for each error."""
        return [f"{self.clusters[name].label}{error}" for name, error in self._errors.items()]

    def finish(self, result: dict[str, Any], *, as_json: bool) -> None:
        """Print the errors, with the result if `as_json`, and exit with a failure if there are any."""
        failed = [
            {"cluster": name, "error": text, "code": error.code}
            for (name, error), text in zip(self._errors.items(), self.describe(), strict=True)
        ]
        if not failed:
            if as_json:
                print_json(result)
            return
        for each in failed[:1] if as_json else failed:
            print_error(each["error"], each["code"], as_json=as_json, failed=failed, **result)
        statuses = set(map(exit_status_for, self._errors.values()))
        if len(failed) == len(self.clusters) and len(statuses) == 1:
            sys.exit(*statuses)
        sys.exit(Exit.UNKNOWN if Exit.UNKNOWN in statuses else Exit.FAILED)
