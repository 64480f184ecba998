"""The rule for lost writes. test_reconnecting_integration.py applies it to every workload."""

from kvcluster.bench.durability import Durability


def test_a_response_is_compared_with_what_was_acknowledged_before_its_request():
    durability = Durability()
    durability.acknowledge(5)
    floor = durability.floor
    assert durability.check(7, floor) is None
    assert durability.check(6, floor) is None, "it was only overtaken"
    assert durability.check(0, durability.floor) is None, "it has no header"
    assert "acknowledged revision 7, and came back with revision 6" in durability.check(6, durability.floor)
