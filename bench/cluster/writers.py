"""Clients that write continuously and measure the gaps between acknowledgements."""

import asyncio
import sys
import time

import fastkv


class Writers:
    """Tasks that put continuously, with their acknowledgements and failures."""

    def __init__(self, client: fastkv.AsyncClient, count: int) -> None:
        self.acknowledged = 0
        self.failures: list[str] = []
        self._newest = time.monotonic()
        self._longest = 0.0
        self._stopping = False
        self._client = client
        self._tasks = [asyncio.create_task(self._write(f"writer-{number}")) for number in range(count)]

    async def _write(self, key: str) -> None:
        number = 0
        while not self._stopping:
            number += 1
            try:
                await self._client.put(key, str(number))
            except fastkv.FastKVError as error:
                self.failures.append(f"{key} {number}: {error!r}")
            else:
                now = time.monotonic()
                self._longest = max(self._longest, now - self._newest)
                self._newest = now
                self.acknowledged += 1

    def longest_gap_ms(self) -> float:
        """Return the longest gap since the previous call."""
        longest, self._longest = self._longest, 0.0
        return longest * 1000

    async def stop(self) -> None:
        """Wait for the writes in flight, and print the first few failures."""
        self._stopping = True
        await asyncio.gather(*self._tasks)
        for failure in self.failures[:5]:
            print(failure, file=sys.stderr)
