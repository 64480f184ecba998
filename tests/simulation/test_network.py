"""The simulated network, and the faults that the simulator causes. The same seed gives the same faults."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from kvcluster.member import encode_peer_message
from kvcluster.raft import ConfState, Entry, Message, MessageType, Snapshot
from tests.helpers.repetitions import integration_after
from tests.simulation import (
    FAULTS,
    FaultInjector,
    FaultOptions,
    Network,
    NetworkOptions,
    Simulation,
    SimulationOptions,
    draw_options,
)

RELIABLE = {"drop": 0.0, "duplicate": 0.0, "straggle": 0.0, "max_delay_steps": 1}


def build_network(**options) -> Network:
    return Network(Random("network"), NetworkOptions(**{**RELIABLE, **options}))


def heartbeat(number: int, sender: int = 1, to: int = 2) -> Message:
    return Message(MessageType.HEARTBEAT, to, sender, 1, commit=number, entries=[])


def deliver(network: Network, now: int) -> list[Message]:
    return list(network.deliver(now))


def test_a_message_arrives_once_after_a_delay():
    network = build_network()
    network.send(5, [heartbeat(1), heartbeat(2)])
    assert deliver(network, 5) == []
    assert deliver(network, 6) == [heartbeat(1), heartbeat(2)]
    assert deliver(network, 7) == []


def test_messages_may_arrive_in_another_order():
    network = build_network(max_delay_steps=8)
    network.send(0, [heartbeat(number) for number in range(50)])
    numbers = [message.commit for now in range(9) for message in deliver(network, now)]
    assert sorted(numbers) == list(range(50))
    assert numbers != sorted(numbers)


def test_messages_may_be_lost_or_duplicated_but_proposals_only_lost():
    network = build_network(drop=0.3, duplicate=0.5)
    proposal = Message(MessageType.PROP, 2, 1, entries=[Entry(0, 0, 0, b"x")])
    network.send(0, [heartbeat(number) for number in range(100)] + [proposal] * 100)
    messages = deliver(network, 99)
    heartbeats = [message.commit for message in messages if message.type is MessageType.HEARTBEAT]
    assert len(set(heartbeats)) < 100
    assert len(heartbeats) > len(set(heartbeats))
    assert 50 < sum(message == proposal for message in messages) < 100
    assert network.dropped > 0


def test_a_cut_affects_one_direction_and_only_later_messages():
    network = build_network()
    network.send(0, [heartbeat(1)])
    network.cut(1, 2)
    network.send(0, [heartbeat(2), heartbeat(3, sender=2, to=1)])
    assert [message.commit for message in deliver(network, 1)] == [1, 3]
    network.heal()
    network.send(1, [heartbeat(4)])
    assert [message.commit for message in deliver(network, 2)] == [4]


def test_messages_queue_on_a_slow_link():
    network = build_network()
    network.throttle(1, 2, len(encode_peer_message(heartbeat(0))))
    network.send(0, [heartbeat(1), heartbeat(2), heartbeat(3, to=3)])
    assert [[message.commit for message in deliver(network, now)] for now in (1, 2, 3)] == [[3], [1], [2]]


def test_the_queue_of_a_slow_link_does_not_outlast_the_faults():
    network = build_network(max_straggle_steps=5)
    network.throttle(1, 2, 1)
    network.send(0, [heartbeat(1), heartbeat(2)])
    network.heal_all(0)
    network.send(0, [heartbeat(3)])
    assert [message.commit for message in deliver(network, 6)] == [1, 2, 3]


def test_a_slow_snapshot_delays_the_messages_behind_it_even_without_faults():
    network = build_network(snapshot_steps=10)
    network.heal_all(0)
    network.send(0, [Message(MessageType.SNAP, 2, 1, 1, snapshot=Snapshot(5, 1, ConfState((1, 2)))), heartbeat(1)])
    assert deliver(network, 10) == []
    assert [message.type for message in deliver(network, 11)] == [MessageType.SNAP, MessageType.HEARTBEAT]


def test_the_number_of_messages_in_flight_is_limited():
    network = build_network(max_in_flight=3)
    network.send(0, [heartbeat(number) for number in range(5)])
    assert [message.commit for message in deliver(network, 1)] == [0, 1, 2]


def test_after_heal_all_all_messages_arrive_in_order():
    network = build_network(drop=0.9, duplicate=0.9, straggle=0.9)
    network.cut(1, 2)
    network.heal_all(0)
    network.send(0, [heartbeat(number) for number in range(20)])
    assert [message.commit for message in deliver(network, 1)] == list(range(20))


def start_cluster(trace: Callable[[str], None] | None = None) -> Simulation:
    """Three members that have elected a leader."""
    simulation = Simulation(1, SimulationOptions(network=NetworkOptions(drop=0, duplicate=0, straggle=0)), trace)
    for host in simulation.hosts.values():
        host.start()
    for _ in range(100):
        simulation.step(faults=False)
    return simulation


def run_after(fault: str | None) -> list[object]:
    """What happens after a fault of the leader, and how much of their logs the members keep."""
    lines: list[object] = []
    simulation = start_cluster(lines.append)
    leader = simulation.find_leader()
    assert leader is not None
    if fault is not None:
        FAULTS[fault][1](simulation, Random(1), simulation.hosts[leader])
    logs = [host.storage.first_index() for host in simulation.hosts.values()]
    for _ in range(100):
        simulation.step(faults=False)
    return lines + logs


@pytest.fixture(scope="module")
def undisturbed() -> list[object]:
    return run_after(None)


@pytest.mark.parametrize("name", integration_after(2, FAULTS))
def test_every_fault_has_an_effect_that_depends_only_on_the_seed(name: str, undisturbed: list[object]):
    found = run_after(name)
    assert found != undisturbed
    assert found == run_after(name)


def test_faults_are_repaired_within_the_maximum_time():
    simulation = start_cluster()
    faults = FaultInjector(Random("faults"), FaultOptions(rate=0.3, max_steps=10))
    broken_since = None
    for now in range(500):
        fault = faults.step(now, simulation)
        if fault == "repair":
            assert all(host.is_up for host in simulation.hosts.values())
            broken_since = None
        elif fault is not None and broken_since is None:
            broken_since = now
        assert broken_since is None or now - broken_since <= 10
    assert faults.count > 50


def test_only_selected_faults_happen():
    faults = FaultInjector(Random("faults"), FaultOptions(rate=1.0, max_steps=5, names=("pause",)))
    simulation = start_cluster()
    descriptions = [faults.step(now, simulation) for now in range(50)]
    assert {str(text).split()[0] for text in descriptions} == {"pause", "repair"}


def test_options_differ_by_seed_and_are_repeatable():
    drawn = [draw_options(seed) for seed in range(20)]
    assert drawn == [draw_options(seed) for seed in range(20)]
    assert len({options.faults.names for options in drawn}) > 10
    assert draw_options(1, steps=7).steps == 7
