"""The oracle: a global, append-only record of the cluster's decisions, against which every node is checked.

It checks the properties of figure 3.2 of the thesis and those that durability depends on. Each is checked where it can
first be violated, so that a failure points to its cause and not to a symptom a thousand events later:

* **Election Safety**: at most one leader per term. Checked after each iteration of a node.
* **Log Matching**: an index and a term determine the entry and the preceding term. Checked on each append to any log,
  so it holds for whole logs by induction.
* **Leader Completeness**: a leader has every entry that was committed in an earlier term. By Log Matching, checking the
  last one is enough. Checked when a leader is first seen.
* **State Machine Safety**: all nodes apply the same entry at an index. Checked for each applied entry.
* **The commit rule** (3.6.2): a leader advances its commit index only to an entry of its own term that is on the disks
  of a majority, and no commit index decreases.
* **Equal state** at an equal applied index. Checked by the state hash after each iteration.
* **One membership change at a time**, through a joint configuration (thesis 4.3).
"""

from collections.abc import Callable

from fastkv._core.codes import Kind
from fastkv._core.log.entry import Entry
from fastkv.model.raft_log_types import Segment
from fastkv.raft import Membership, RaftLog


class Violation(AssertionError):
    """A violated invariant. `key` is set if the history of that key is not linearizable."""

    def __init__(self, what: str, *, key: str = "") -> None:
        super().__init__(what)
        self.key = key


def time_of(entry: Entry) -> int:
    """Return the cluster time that an entry sets, or 0."""
    start = {Kind.ENTRY_TIME: 0, Kind.ENTRY_EFFECTS: 8}.get(entry.kind)
    return 0 if start is None else int.from_bytes(entry.body[start : start + 8], "little")


class Oracle:
    """The one history that all nodes share."""

    def __init__(self, initial_members: Membership, now: Callable[[], int]) -> None:
        self._now = now
        self.membership = initial_members
        """The membership as of the last entry that any node has applied."""
        self.leaders: dict[int, str] = {}
        self.applied: list[tuple[int, Entry]] = []
        """Term and entry at each index from 1 on."""
        self.applied_at: list[int] = []
        """The time at which each entry was first applied."""
        self.proposed_at: dict[tuple[int, int], int] = {}
        """The time at which a leader proposed each segment, by its first index and term."""
        self.executing_since: dict[str, int] = {}
        """The last time at which each node acted without paused Redis commands."""
        self.resumed_at: dict[tuple[str, int], int] = {}
        """When a node acted with paused commands, by its cluster time. The next commands may have begun then."""
        self.wall_clock_inits: list[int] = []
        """The times at which a leader initialized the cluster's time from wall clocks, because no node knew it."""
        self.without_deadlines: set[int] = set()
        """The indexes of the time entries before which no deadline was pending; the replay of the log finds them."""
        self.states: dict[int, int] = {}
        self.committed = 0
        """The highest commit index that any node has had."""
        self._committed_in: dict[int, int] = {}
        """For each term, the highest commit index of any node in that term."""
        self._runs: dict[tuple[int, int], tuple[bytes, int]] = {}
        """Maps a segment's (first index, term) to its bytes and the preceding term."""
        self._written: dict[tuple[int, int], tuple[Entry, int]] = {}
        """Maps an entry's (index, term) to the entry and the preceding term."""

    def on_leader(self, node: str, term: int, log: RaftLog) -> bool:
        """Check that a node may lead this term with this log. Return whether the leader is new."""
        known = self.leaders.get(term)
        if known is not None:
            if known != node:
                raise Violation(f"election safety: {known} and {node} both lead term {term}")
            return False
        self.leaders[term] = node
        index = max((index for earlier, index in self._committed_in.items() if earlier < term), default=0)
        index = min(index, len(self.applied))
        if index > log.base_index:
            found, decided = log.term(index), self.applied[index - 1][0]
            if found != decided:
                raise Violation(
                    f"leader completeness: entry {index} was committed in term {decided} before term {term}, and "
                    f"{node}, which leads {term}, has {f'one of term {found}' if found else 'none'} there"
                )
        return True

    def on_append(self, node: str, segment: Segment, term_before: int) -> None:
        """Check Log Matching for a segment that a node appends after an entry of `term_before`."""
        key, run = (segment.first_index, segment.term), (segment.batch.data, term_before)
        if self._runs.get(key) == run:
            return
        self._runs[key] = run
        term, before, written = segment.term, term_before, self._written
        for index, entry in enumerate(segment.batch.entries(), segment.first_index):
            known = written.setdefault((index, term), (entry, before))
            if known != (entry, before):
                raise Violation(
                    f"log matching: {node} writes another entry {index} of term {term} than a node before it, or "
                    f"behind another: {(entry, before)}, not {known}"
                )
            before = term

    def on_propose(self, node: str, segment: Segment) -> None:
        """Record when a segment was proposed, or its commands began. The first node to report it is its leader."""
        key = segment.first_index, segment.term
        if key not in self.proposed_at:
            began = self._now()
            if segment.batch.count == 1 and (entry := next(iter(segment.batch.entries()))).kind == Kind.ENTRY_EFFECTS:
                began = max(self.executing_since.get(node, began), self.resumed_at.get((node, time_of(entry)), 0))
            self.proposed_at[key] = began

    def on_commit(self, index: int, term: int) -> None:
        """Record that a node in `term` has commit index `index`."""
        if index > self.committed:
            self.committed = index
        if index > self._committed_in.get(term, 0):
            self._committed_in[term] = index

    def on_apply(self, node: str, segment: Segment, first: int, last: int) -> None:
        """Check State Machine Safety for entries `first` to `last` of a segment."""
        term, applied = segment.term, self.applied
        for index, entry in enumerate(segment.batch.entries()[first - segment.first_index :], first):
            if index > last:
                return
            if index <= len(applied):
                if applied[index - 1] != (term, entry):
                    raise Violation(
                        f"state machine safety: {node} applies {entry} of term {term} at index {index}, where another "
                        f"node has applied {applied[index - 1][1]} of term {applied[index - 1][0]}"
                    )
            elif index == len(applied) + 1:
                applied.append((term, entry))
                self.applied_at.append(self._now())
                if entry.kind == Kind.ENTRY_CONFIG:
                    self._check_membership_change(index, Membership.decode(entry.body))
            else:
                raise Violation(f"{node} applies entry {index}, and nobody has applied entry {index - 1} yet")

    def _check_membership_change(self, index: int, members: Membership) -> None:
        """Check that the majorities of consecutive memberships overlap (thesis 4.3)."""
        before, self.membership = self.membership, members
        if members.promotions != before.promotions:
            return
        if before.outgoing:
            legal = members.voters == before.voters and not members.outgoing
        else:
            legal = members.outgoing == before.voters if members.outgoing else members.voters == before.voters
        if not legal:
            raise Violation(f"one change at a time: entry {index} makes {members} of {before}")

    def check_state_hash(self, node: str, applied_index: int, state: int) -> None:
        """Check that all nodes have the same state hash at `applied_index`."""
        if self.states.setdefault(applied_index, state) != state:
            raise Violation(f"{node} has another state than a node before it at applied index {applied_index}")
