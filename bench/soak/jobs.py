"""The accounts of one job queue, which show whether a job was lost or delivered twice."""

REPEATS_PER_UNKNOWN_POP = 5
"""Pop recovery returns the latest jobs of a consumer whose node is killed."""


class JobLedger:
    """The jobs that may be in a queue. It forgets delivered jobs, so that its size is bounded."""

    def __init__(self) -> None:
        self.unknown_pops = 0
        self._waiting: set[int] = set()
        self._uncertain: set[int] = set()
        self._refused: set[int] = set()
        self._unexpected: list[int] = []
        self._repeated: list[int] = []

    def submit(self, job: int) -> None:
        """Record a job before it is pushed, because its delivery may precede the acknowledgement."""
        self._waiting.add(job)

    def fail(self, job: int, *, outcome_unknown: bool) -> None:
        """Record that the push of a job failed."""
        if job in self._waiting:
            self._waiting.remove(job)
            if outcome_unknown:
                self._uncertain.add(job)
            else:
                self._refused.add(job)
        elif not outcome_unknown:
            self._unexpected.append(job)

    def deliver(self, job: int) -> None:
        """Record that a consumer received a job."""
        if job in self._refused:
            self._unexpected.append(job)
        elif job not in self._waiting and job not in self._uncertain:
            self._repeated.append(job)
        self._waiting.discard(job)
        self._uncertain.discard(job)

    def find_faults(self) -> list[str]:
        """Describe the faults, once the queue is empty. Each pop with an unknown outcome may have taken one job."""
        faults = []
        if len(self._waiting) > self.unknown_pops:
            faults.append(
                f"{len(self._waiting)} acknowledged jobs were lost, but only {self.unknown_pops} pops had an unknown "
                f"outcome: {sorted(self._waiting)[:10]}"
            )
        if self._unexpected:
            faults.append(f"jobs were delivered although their push was refused: {self._unexpected[:10]}")
        if len(self._repeated) > REPEATS_PER_UNKNOWN_POP * self.unknown_pops:
            faults.append(f"{len(self._repeated)} jobs were delivered twice: {self._repeated[:10]}")
        return faults
