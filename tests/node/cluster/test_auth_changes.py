"""The leader proposes a change of users or roles only once it can."""


from fastkv._core.codes import Status
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, change_rules

ON_A_DATABASE = {"set": "role", "name": "cache", "write": [{"keys": "*", "db": 1}]}


def test_a_change_waits_for_the_first_entry(three: Bench) -> None:
    three.lead(acknowledged=False)
    outcome = change_rules(three)
    acknowledge(three)
    three.ticks(1)
    acknowledge(three)
    assert outcome == [Status.OK]


def test_the_change_is_refused_if_permissions_changed_while_it_waited() -> None:
    three = Bench(("node-1", "node-2", "node-3"), checks_every_event=False)     # no command pins its state
    three.lead()
    first = change_rules(three)
    three.machine.is_pinned = True
    second = change_rules(three, **ON_A_DATABASE)
    three.machine.is_pinned = False
    acknowledge(three)
    three.ticks(1)
    assert first + second == [Status.OK, Status.CHANGE_REFUSED]
