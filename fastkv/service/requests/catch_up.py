"""A read round that never fails, for answers that should include acknowledged writes but must not need a majority."""

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv.node import NodeState
from fastkv.node.requests.reads import ReadPath


class CatchUp:
    """Waits for a read round, but for at most `patience_s`, and not at all without a leader."""

    def __init__(self, node: NodeState, ingress: Ingress, reads: ReadPath, patience_s: float) -> None:
        self._node, self._ingress, self._reads = node, ingress, reads
        self._patience_s = patience_s
        self._overdue = 0
        """The rounds that have outlasted the patience and are still pending. Later ones would take as long."""

    def then(self, done: Callable[[], object]) -> None:
        """Call `done` once this node has applied all acknowledged writes, or has given up. That may be immediately."""
        if not self._node.leader or self._ingress.refuse_reads or self._overdue:
            done()
            return
        has_given_up = False

        def give_up() -> None:
            nonlocal has_given_up
            has_given_up = True
            self._overdue += 1
            done()
            self._ingress.request_wake()     # the reply is flushed by the next iteration

        def finish(status: int = Status.OK) -> None:
            if has_given_up:
                self._overdue -= 1
            elif status == Status.OVERLOADED and not self._ingress.refuse_reads:
                self._reads.confirm(finish, finish)        # a change of permissions rejects the reads in flight
            else:
                timer.cancel()
                done()

        timer = asyncio.get_running_loop().call_later(self._patience_s, give_up)
        self._reads.confirm(finish, finish)

    async def wait(self) -> None:
        """Return when `then` would call back."""
        finished = asyncio.Event()
        self.then(finished.set)
        await finished.wait()
