"""The product with one fix for sites reverted, and a plan that must notice."""

from tests.shards.operator.edits import Edit, Revert, never
from tests.shards.operator.faults import Fault
from tests.shards.operator.sites.plan import Plan

FOUNDINGS, PROMOTIONS = "node/cluster/foundings.py", "node/cluster/other_promotions.py"
COMMAND = "cli/site/command.py"

ONE_VIEW_IS_PROOF = Edit(
    COMMAND,
    "any(plan.source for plan in plans.values()):",
    'not any(sites_of(node)[name]["state"] == "active" for each in clusters.values() for node in each.ask()):',
)
REMOVAL_IS_IGNORED_AFTER_A_PROMOTION = Edit(
    "node/cluster/members.py",
    "if text.endswith(JUST_REMOVED) and membership.votes",
    "if status == Status.REMOVED and membership.promotions and membership.votes",
)
STOPS_AT_THE_FIRST_SHARD = Edit("cli/site/failures.py", "self.add(name, error)", "return self.add(name, error) or {}")
NO_WAIT_FOR_SITES = Edit("service/cluster/site_copies.py", "if not has_entry]", "if False]")
NO_YIELD = Edit("service/shards/duties.py", "(successors := self._topology.successors):", "(successors := []):")

REVERTS = {
    "rebuilt-site-serves": Revert(
        (Edit(FOUNDINGS, "return _has_displaced(one, other) or (", "return False and ("),),
        Plan("cut a; promote b; rebuild a; heal"),
        (Fault.TWO_WRITERS,),
    ),
    "rebuilt-site-is-not-reported": Revert(
        (Edit(FOUNDINGS, "self._encounters[node_id] = self._raft.ticks, text", "pass"),),
        Plan("cut a; promote b; rebuild a; heal"),
        (Fault.UNREPORTED,),
    ),
    "removed-site-serves-after-a-drill": Revert(
        (REMOVAL_IS_IGNORED_AFTER_A_PROMOTION,),
        Plan("stop a; promote b; start a; rejoin a; switch a; cut a; promote b; remove a; heal"),
        (Fault.TWO_WRITERS,),
    ),
    "removed-site-serves-after-a-restart": Revert(
        (never("server/runtime.py", "reason := rejection.read()"),),
        Plan("cut a; promote b; remove a; heal; cut a; stop a; start a"),
        (Fault.WRONG_SIDE,),
    ),
    "removed-site-gives-no-way-to-save": Revert(
        (Edit("server/rejection.py", "for command in commands", "for command in ()"),),
        Plan("cut a; promote b; remove a"),
        (Fault.LOST_WRITE,),
    ),
    "earlier-promotion-wins": Revert(
        (Edit(PROMOTIONS, 'return f"site {site!r} is unreachable, and may have been promoted"', 'return ""'),),
        Plan("cut a; promote b; stop b; promote a; start b; heal"),
        (Fault.WRONG_SIDE,),
    ),
    "names-of-sites-decide": Revert(
        (
            Edit(PROMOTIONS, "next_timeline(raft.term, number, wall_ms)", "next_timeline(raft.term, number)"),
            Edit(PROMOTIONS, "if are_unordered(", "if False and are_unordered("),
        ),
        Plan("stop a; cut c; promote c; promote b; heal", "abc"),
        (Fault.WRONG_SIDE,),
    ),
    "promotion-without-yes": Revert(
        (ONE_VIEW_IS_PROOF,),
        Plan("switch b; stop b 3; switch a; cut a; start b; try_promote b", "abbb"),
        (Fault.LOST_WRITE,),
    ),
    "promoted-site-is-never-ready": Revert(
        (Edit("raft/raft.py", "self.leader_commit, self.has_diverged = 0, False", "self.has_diverged = False"),),
        Plan("starve b; promote b"),
        (Fault.FALSE_REPORT,),
    ),
    "restore-of-the-lost-side": Revert(
        (Edit("offline/restore.py", "for archive in related:", "for archive in ():"),),
        Plan("cut a; promote b; backup a; restore"),
        (Fault.FALSE_REPORT,),
    ),
    "import-replaces-a-newer-value": Revert(
        (Edit("import_export/lost_keys.py", "return WRITTEN if", "return WRITTEN if False and"),),
        Plan("cut a; promote b; heal; rejoin a"),
        (Fault.WRONG_SIDE,),
    ),
    "rejoin-without-yes": Revert(
        (never(COMMAND, "not yes and any(plan.diverged for plan in plans.values())"),),
        Plan("cut a; promote b; heal; rejoin a"),
        (Fault.UNCONFIRMED,),
    ),
    "revocation-hides-an-unreached-site": Revert(
        (never("wire/access.py", 'sites := response.get("unreached_sites")'),),
        Plan("stop b; revoke a; stop a; start b; promote b"),
        (Fault.LATE_REVOCATION,),
    ),
    "removed-token-returns": Revert(
        (Edit("service/shards/site_users.py", "if document == self._merged or", "if True or"),),
        Plan("stop b; revoke a; stop a; start b; promote b"),
        (Fault.WRONG_USERS,),
    ),
    "split-cannot-be-repeated": Revert(
        (Edit("offline/restore.py", "if restored_backup(plan.config) is None:", "if True:"),),
        Plan("split ab twice", shards=1),
        (Fault.STUCK,),
    ),
    "split-while-a-site-is-down": Revert(
        (NO_WAIT_FOR_SITES, NO_YIELD),
        Plan("stop b; split ab; stop a; start b; promote b", shards=1),
        (Fault.LOST_WRITE, Fault.TWO_WRITERS),
    ),
    "new-shard-lacks-a-site": Revert(
        (Edit("model/shard_map.py", "if len(other.sites) > 1 else []", "if False else []"),),
        Plan("split a", shards=1),
        (Fault.FALSE_REPORT,),
    ),
    "one-shard-blocks-the-promotion": Revert(
        (STOPS_AT_THE_FIRST_SHARD,),
        Plan("stop a; stop b shard2; promote b", shards=2),
        (Fault.BLOCKED_BY_SHARD,),
    ),
    "one-shard-blocks-the-status": Revert(
        (STOPS_AT_THE_FIRST_SHARD,),
        Plan("stop a shard2; stop b shard2; status b", shards=2),
        (Fault.BLOCKED_BY_SHARD,),
    ),
    "reverted-disk-crashes": Revert(
        (Edit("server/runtime.py", "isinstance(error, DiskReverted)", "False"),),
        Plan("copy b; revert"),
        (Fault.TRACEBACK,),
    ),
}
