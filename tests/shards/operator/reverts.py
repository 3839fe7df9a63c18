"""The product with one fix reverted, and a plan that must notice."""

from tests.shards.operator.edits import Edit, Revert, never, skip
from tests.shards.operator.faults import Fault
from tests.shards.operator.plan import Mistake, Plan

ANY_BACKUP = Edit("cli/shard/deploy.py", "!= identity:", "!= identity and False:")
NO_LOGIN_CHECK = never("cli/shard/checks.py", "report.login_problem")
NO_CONFIRMATION = skip("cli/shard/init.py", "await until_done(partial(_confirm, clusters, shards), wait_s, report)")
NO_USERS_AT_INIT = Edit("service/shards/changes.py", "await self._users.adopt(", "dict(record=")
NO_NOTE_ON_THE_SHARD = Edit("cli/shard_choice.py", "_announce(choice)", "pass")
NO_STANDBY_CHECK = skip("cli/shard/split.py", "await self._check_nodes(found)")
ONLY_THE_FIRST_CHANGES_USERS = Edit("service/shards/service.py", "self._guard.auth_required or is_", "is_")
THE_FIRST_WINS = Edit(
    "service/shards/users.py",
    "merge(ours, theirs, deployment, prefer_theirs=prefer_theirs)",
    "theirs if prefer_theirs else ours",
)

REVERTS = {
    "restore-onto-running-nodes": Revert(
        (ANY_BACKUP,),
        Plan(episodes=("restore_all",), mistakes=(Mistake.RUNNING_NODES,), deploy=1),
        (Fault.FALSE_REPORT,),
    ),
    "restore-onto-another-backup": Revert(
        (ANY_BACKUP,),
        Plan(episodes=("restore_all",), mistakes=(Mistake.USED_NODES,), shards=1, deploy=0),
        (Fault.FALSE_REPORT,),
    ),
    "finish-with-the-source": Revert(
        (skip("cli/shard/split.py", "await self._require_finished_split(found, record)"),),
        Plan(episodes=("split",), mistakes=(Mistake.SOURCE_ADDRESS,), shards=1),
        (Fault.FALSE_REPORT,),
    ),
    "standby-with-the-source-schema": Revert(
        (NO_STANDBY_CHECK,),
        Plan(episodes=("split",), mistakes=(Mistake.SOURCE_SCHEMA,), shards=1, postgres=True),
        (Fault.STUCK,),
    ),
    "standby-without-auth": Revert(
        (NO_STANDBY_CHECK,),
        Plan(episodes=("split",), mistakes=(Mistake.NO_AUTH,), shards=1),
        (Fault.ANONYMOUS_READ,),
    ),
    "init-without-auth": Revert(
        (never("cli/shard/checks.py", "name in MUST_BE_EQUAL"),),
        Plan(mistakes=(Mistake.NO_AUTH,)),
        (Fault.ANONYMOUS_READ,),
    ),
    "init-without-the-shards-user": Revert(
        (NO_LOGIN_CHECK, NO_USERS_AT_INIT, NO_CONFIRMATION),
        Plan(mistakes=(Mistake.NO_SHARDS_USER,)),
        (Fault.DISCONNECTED, Fault.STUCK),
    ),
    "init-without-a-newer-shard": Revert(
        (skip("cli/shard/init.py", "await _require_gone(clusters, displaced, found)"),),
        Plan(episodes=("replace_shard",), mistakes=(Mistake.STALE_BACKUP, Mistake.OMITTED_SHARD), victim=0),
        (Fault.TWO_OWNERS, Fault.LOST_WRITE),
    ),
    "replaced-shard-returns": Revert(
        (Edit("service/shards/duties.py", "elif self._is_retired(record.own):", "elif False:"),),
        Plan(episodes=("replace_shard",), mistakes=(Mistake.OLD_SHARD_RETURNS,)),
        (Fault.TWO_OWNERS,),
    ),
    "removed-user-returns": Revert(
        (ONLY_THE_FIRST_CHANGES_USERS, THE_FIRST_WINS, NO_USERS_AT_INIT),
        Plan(episodes=("replace_shard",), mistakes=(Mistake.STALE_USERS,), victim=0),
        (Fault.WRONG_USERS,),
    ),
    "no-revocation-without-the-first-shard": Revert(
        (ONLY_THE_FIRST_CHANGES_USERS,),
        Plan(episodes=("outage",), victim=0),
        (Fault.NO_REVOCATION,),
    ),
    "revocation-hides-an-unreached-shard": Revert(
        (never("cli/auth.py", "message := describe_unreached(response)"),),
        Plan(episodes=("outage",), victim=1),
        (Fault.LATE_REVOCATION,),
    ),
    "snapshot-of-one-shard": Revert(
        (never("cli/snapshot.py", 'saved.get("partial")'), NO_NOTE_ON_THE_SHARD),
        Plan(episodes=("replace_shard",)),
        (Fault.PARTIAL_BACKUP,),
    ),
}
