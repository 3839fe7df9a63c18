"""The exact form of each difference in the table of docs/redis-cluster.md."""

import re
from pathlib import Path
from typing import NamedTuple

PAGE = Path(__file__).parents[3] / "docs" / "redis-cluster.md"

ALONE = "no replicas"
HEALTHY = "healthy"
MOVING = "moving slots"
MOVED = "moved slots"
DEAD_REPLICA = "dead replica"
DEAD_PRIMARY = "dead primary"
ONE_OF_TWO = "dead shard of two"
ONE_OF_THREE = "dead shard of three"
STATES = frozenset({ALONE, HEALTHY, MOVING, MOVED, DEAD_REPLICA, DEAD_PRIMARY, ONE_OF_TWO, ONE_OF_THREE})
REPLICATED = STATES - {ALONE}
SERVING = STATES - {ONE_OF_TWO}
"""The states in which Redis executes commands on keys."""

ABSENT = "absent"
RESULT = r"(\$value|\$-1|_|\+OK|:[01]|\*\[\$value (\$-1|_)\])"
"""What a command on keys returns if it is executed."""
ON_KEYS = r"(\w+; )*(GET|MGET|SET|MSET|EVAL|MOVE|WATCH|SPUBLISH) [^/]*"
NODE_LINE = r"CLUSTER (NODES|REPLICAS <..>|SLAVES <..>) / \$?"
CHANGES = (
    "(ADDSLOTS|ADDSLOTSRANGE|DELSLOTS|DELSLOTSRANGE|FLUSHSLOTS|SETSLOT|BUMPEPOCH|SET-CONFIG-EPOCH|FAILOVER|FORGET|RESET"
    "|MEET|REPLICATE)"
)
BUS_SETTINGS = (
    "(allow-(pubsubshard|reads)-when-down|announce-[a-z-]+|config-file|link-sendbuf-limit|migration-barrier"
    "|node-timeout|port|preferred-endpoint-type|(replica|slave)-validity-factor)"
)


class Form(NamedTuple):
    """Differences that occur in each of these states, and in no other."""

    fact: str
    redis: str
    fastkv: str
    states: frozenset[str] | set[str] = STATES
    node: str = ".."
    needs_tools: bool = False

    def matches(self, difference: str) -> bool:
        return bool(re.fullmatch(f"{self.node} (?:{self.fact}): (?:{self.redis}) => (?:{self.fastkv})", difference))


def _tool(fact: str, redis: str, fastkv: str, states: frozenset[str] | set[str] = STATES) -> Form:
    return Form(fact, redis, fastkv, states, needs_tools=True)


LISTED = {
    "Keys on a replica": [
        Form(ON_KEYS, r"-MOVED \d+ \S+:(?P=shard)[12]", RESULT, SERVING - {ALONE}, node="(?P<shard>[ab])[23]"),
        Form("CONFIG GET replica-read-only / replica-read-only", r"\$yes", r"\$no"),
        Form("INFO replication / slave_read_only", "1", "0", REPLICATED),
        _tool(r'exporter / redis_slave_info\{.*read_only="1"\}', "1", ABSENT, REPLICATED),
        _tool(r'exporter / redis_slave_info\{.*read_only="0"\}', ABSENT, "1", REPLICATED),
    ],
    "`SELECT`, `MOVE`, `SWAPDB`": [
        Form("SELECT 1", "-ERR SELECT is not allowed in cluster mode", r"\+OK"),
        Form(r"MOVE \S+ 1", "-ERR MOVE is not allowed in cluster mode", ":0", SERVING),
        Form("SWAPDB 0 0", "-(ERR SWAPDB is not allowed|READONLY) .*", "-ERR SWAPDB is not supported .*"),
        Form("CONFIG GET databases / databases", r"\$1", r"\$16"),
    ],
    "Moving slots": [
        Form(r"(GET|MOVE) \{c\}x.*", r"-ASK 7365 \S+:c1", RESULT, {MOVING}, node="a1"),
        Form(r"MGET \{c\} \{c\}x", "-TRYAGAIN .*", RESULT, {MOVING}, node="a1"),
        Form("CLUSTER NODES / <a1>", r"(?P<line>.*) \[7365->-<c1>\]", "(?P=line)", {MOVING}, node="a1"),
        Form("CLUSTER (NODES / <c1>|SHARDS / (c|<c1>)|[A-Z-]+ <c1> / count)", ".*", ABSENT, {MOVING}),
        Form("CLUSTER [A-Z-]+ <c1>", "[:*]", "-ERR Unknown node <c1>", {MOVING}),
        Form("CLUSTER INFO / cluster_known_nodes|exporter / redis_cluster_known_nodes", "7", "6", {MOVING}),
        _tool(r"redis-cli .* / .*(:c1\b.*|7365\.|in 3 masters\.)", "printed", ABSENT, {MOVING}),
        _tool(r"redis-cli .* / \[OK\] 3 keys in 2 masters\.", ABSENT, "printed", {MOVING}),
        _tool("redis-cli check", "exit status 1", "exit status 0", {MOVING}),
    ],
    "Half of the shards are down": [
        Form(ON_KEYS, "-CLUSTERDOWN The cluster is down", rf"{RESULT}|-MOVED \d+ \S+:[ab]1", {ONE_OF_TWO}),
        Form("CLUSTER INFO / cluster_state", "fail", "ok", {ONE_OF_TWO}),
        _tool("exporter / redis_cluster_state", "0", "1", {ONE_OF_TWO}),
    ],
    "A dead primary": [
        Form("CLUSTER NODES / <b1>", r"\S+ master,fail - disconnected", r"\S+ slave,fail,noaddr <b2> disconnected",
             {DEAD_PRIMARY}),
        Form(r"CLUSTER (REPLICAS|SLAVES) <b2> / \$<b1>", ABSENT, r"\S+ slave,fail,noaddr <b2> disconnected",
             {DEAD_PRIMARY}),
        Form("CLUSTER (REPLICAS|SLAVES) <b1>", r"\*", "-ERR The specified node is not a master", {DEAD_PRIMARY}),
        Form("CLUSTER SHARDS / <b1>", r"(?P<start>.*)role\$master(?P<end>.*)", r"(?P=start)role\$replica(?P=end)",
             {DEAD_PRIMARY}),
    ],
    "A dead replica": [
        Form(f"{NODE_LINE}<b[23]>", r"(?P<start>\S+ slave,fail)(?P<end> .*)", "(?P=start),noaddr(?P=end)",
             {DEAD_REPLICA, ONE_OF_THREE}),
    ],
    "A dead shard's slots": [
        Form("CLUSTER SHARDS / b", r"(?P<start>.*)\*\[\]", r"(?P=start)\*\[:8192 :16383\]", {ONE_OF_THREE}),
    ],
    "Other shards' offsets": [
        Form("CLUSTER SHARDS / <(?!(?P=shard))..> offset", "N", "0", REPLICATED, node="(?P<shard>.)."),
    ],
    "Changes through `CLUSTER`": [
        Form(f"CLUSTER {CHANGES} .*", "-ERR .*", r"-ERR CLUSTER \S+ is not supported; .*"),
        Form(f"CLUSTER HELP / {CHANGES}", r"\+", ABSENT),
    ],
    "The bus": [
        Form(r"CLUSTER INFO / cluster_stats_messages_[a-z-]+_(sent|received)", "N", ABSENT),
        Form(r"CLUSTER LINKS / (\$from .*|\$to \$<(?!(?P=shard))..>)", ".*", ABSENT, node="(?P<shard>.)."),
        Form(rf"CONFIG GET cluster-\* / cluster-{BUS_SETTINGS}", ".*", ABSENT),
        _tool(r"exporter / redis_cluster_(connections|stats_messages_\w+_(sent|received))", ".*", ABSENT),
    ],
    "The replication stream": [
        Form(r"INFO replication / (master_replid2?|second_repl_offset|repl_backlog_\w+)", ".*", ABSENT),
        Form("INFO replication / master_last_io_seconds_ago", "N", ABSENT, REPLICATED),
        _tool(r"exporter / redis_(repl\w*_backlog_\w+|second_repl_offset|slave_expires_tracked_keys)", ".*", ABSENT),
        _tool(r"exporter / redis_master_last_io_seconds_ago\{.*\}", "N", ABSENT, REPLICATED),
    ],
}  # fmt: skip


def rows_of_page() -> list[str]:
    """Return the first cell of each row in the table of differences."""
    table = PAGE.read_text().partition("\n## Differences\n")[2].partition("|---")[2]
    return re.findall(r"(?m)^\| (.*?) \|", table)
