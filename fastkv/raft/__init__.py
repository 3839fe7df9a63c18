"""The Raft consensus algorithm as a deterministic state machine, without I/O, clocks, threads or its own randomness.

**Guarantees.** The members of a cluster agree on one log. A *committed* entry is on the disks of a majority, and every
member will apply it at the same index, despite crashes, partitions, and delayed, lost, duplicated or reordered
messages. The cluster makes progress while a majority can communicate.

**Inputs.** The caller reports events to `Raft`: elapsed time (`tick`), an incoming `Message` (`step`), a batch of
commands (`propose`), a linearizable read (`read`), entries that became durable (`persisted`) or were applied
(`applied`), a broken link (`unreachable`), a membership change (`change`), a leadership transfer (`transfer`) and an
installed snapshot (`restored`).

**Output.** `take_ready` returns the pending work: what to persist, which messages to send before and after that write
is durable, what to apply, and which reads to serve. `ready.py` defines the contract and explains why the order is safe.

**Writes.** `propose` appends a `Segment` (a run of encoded entries) to the leader's log. The next Ready passes it to
the disk and to the followers in parallel. Followers append it, and acknowledge it once it is durable. When it is on a
majority of disks and belongs to the leader's current term, the commit index advances and the next Ready returns it for
applying.

**Reads.** `read` joins the next heartbeat round. Once a majority has acknowledged the round, the leader knows that it
was still the leader after the read arrived. The commit index recorded at the start of the round therefore covers every
write acknowledged before the read. While its *leader lease* is valid, a leader may serve reads without a round.

**Membership changes.** Changes are log entries, and use joint consensus. Learners catch up before they vote. The latest
membership entry in the log is in effect, whether or not it is committed.

**Reading order**, with the sections of Ongaro's thesis ("Consensus: Bridging Theory and Practice", 2014):

| module | contents | thesis |
|---|---|---|
| `types`, `messages` | roles, errors, parameters, messages | 3.1 |
| `ready` | pending work and its order | 3.8, 10.2.1 |
| `raft`, `handlers` | state, terms, dispatch | 3.3 |
| `election` | campaigns, votes, pre-vote, stickiness | 3.4, 3.6.1, 9.6, 4.2.3 |
| `follower` | appending, conflicts, the follower's commit index | 3.5 |
| `leader_state` | state that only the leader has | 3.3 |
| `leader` | replication, the commit rule, check-quorum | 3.5, 3.6.2, 6.2, 10.2.1 |
| `progress`, `deferred_followers` | the replication to each follower | 10.2.1 |
| `read_index` | ReadIndex | 6.4 |
| `leader_lease` | reads without a round | 6.4.1 |
| `membership`, `conf_change` | the membership and its changes | 4 |
| `leader_transfer` | leadership transfer | 3.10 |
| `promotion` | the forced promotion of a site, which may lose committed entries | |
| `snapshots` | followers that need compacted entries | 5 |
| `log`, `unstable`, `quorum` | the in-memory log; writes in flight; majorities | 3.5; 10.2.1; 4.3 |

**Caveats.** This package neither creates nor transfers snapshots: it reports that one is needed, and the caller reports
when it is installed. Leader leases are only as safe as the clock-drift bound behind `RaftParameters.leader_lease_ns`. A
member that lost its disk must not rejoin under its old identity; the caller must enforce this (`Member.disk`).
Nor must one for which `step` has raised `DiskReverted`.
"""

from fastkv.raft.log import LogReader, RaftLog
from fastkv.raft.membership import (
    AddMember,
    ChangeRefused,
    Member,
    Membership,
    Promote,
    RaiseVersion,
    RecordAddress,
    RecordDisk,
    RecordLimits,
    Remove,
    SwitchSite,
    UpdateAddress,
)
from fastkv.raft.messages import Message
from fastkv.raft.raft import Raft
from fastkv.raft.ready import ReadState, Ready
from fastkv.raft.types import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    LEARNER,
    PRE_CANDIDATE,
    DiskReverted,
    Leadership,
    NotLeader,
    Overloaded,
    ProposalRefused,
    RaftParameters,
    Transferring,
)
from fastkv.support.invariants import InvariantViolation

__all__ = [
    "CANDIDATE",
    "FOLLOWER",
    "LEADER",
    "LEARNER",
    "PRE_CANDIDATE",
    "AddMember",
    "ChangeRefused",
    "DiskReverted",
    "InvariantViolation",
    "Leadership",
    "LogReader",
    "Member",
    "Membership",
    "Message",
    "NotLeader",
    "Overloaded",
    "Promote",
    "ProposalRefused",
    "Raft",
    "RaftLog",
    "RaftParameters",
    "RaiseVersion",
    "ReadState",
    "Ready",
    "RecordAddress",
    "RecordDisk",
    "RecordLimits",
    "Remove",
    "SwitchSite",
    "Transferring",
    "UpdateAddress",
]
