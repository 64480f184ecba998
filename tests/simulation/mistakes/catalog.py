"""The mistakes in the flags or the data directory of one machine. Each is made while the machine is switched off."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import NamedTuple

from tests.simulation.faults import FaultOptions
from tests.simulation.mistakes.machine import Lineage, Machine
from tests.simulation.mistakes.site import Site, build_url

UNUSED_URL = "http://unused:2380"


class Mistake(NamedTuple):
    """A mistake. With `loses_log`, the machine may start a new log under the ID of a member that has had another."""

    name: str
    make: Callable[[Site, Random, Machine], None]
    loses_log: bool = False


def list_founder_urls(site: Site) -> tuple[str, ...]:
    return tuple(build_url(number) for number in range(1, site.options.members + 1))


def empty_with_state_new(site: Site, random: Random, machine: Machine) -> None:
    machine.directory = site.build_directory(site.lineage)
    machine.flags = replace(machine.flags, is_existing=False)


def empty_with_state_existing(site: Site, random: Random, machine: Machine) -> None:
    machine.directory = site.build_directory(site.lineage)
    machine.flags = replace(machine.flags, is_existing=True)


def leave_out_data_dir(site: Site, random: Random, machine: Machine) -> None:
    machine.flags = replace(machine.flags, has_data_dir=False, is_existing=random.random() < 0.3)


def take_from_other_cluster(site: Site, random: Random, machine: Machine) -> None:
    _take_directory(site, random, machine, token="another token")


def take_from_earlier_cluster(site: Site, random: Random, machine: Machine) -> None:
    """The earlier cluster had the same flags, and so the same cluster ID and member IDs."""
    _take_directory(site, random, machine, token=machine.flags.token)


def _take_directory(site: Site, random: Random, machine: Machine, token: str) -> None:
    """Runs another cluster at the founders' URLs for a while, and gives one of its directories to the machine."""
    urls = list_founder_urls(site)
    founders = [replace(machine.flags, url=url, initial_cluster=urls, token=token, is_existing=False) for url in urls]
    other = Site(f"{random.random()}", replace(site.options, faults=FaultOptions(rate=0.0)), founders)
    for founder in other.machines:
        other.switch_on(founder)
    other.check_serving(other.machines)
    for founder in other.machines:
        other.switch_off(founder)
    at_same_url = [founder for founder in other.machines if founder.flags.url == machine.flags.url]
    machine.directory = random.choice(at_same_url or other.machines).directory


def restore_other_snapshot(site: Site, random: Random, machine: Machine) -> None:
    machine.directory = site.build_directory(Lineage())
    machine.restore(b"data of machine %d" % machine.id)


def restore_first_snapshot(site: Site, random: Random, machine: Machine) -> None:
    """If the cluster was restored, this is the same snapshot. So the member has the right history, but has lost its log."""
    machine.directory = site.build_directory(site.lineage)
    machine.restore()


def use_unknown_url(site: Site, random: Random, machine: Machine) -> None:
    """No peer can dial the member. With a directory that is not empty, the member can still dial its peers."""
    flags = machine.flags
    initial_cluster = tuple(UNUSED_URL if url == flags.url else url for url in flags.initial_cluster)
    machine.flags = replace(flags, url=UNUSED_URL, initial_cluster=initial_cluster)


def use_other_token(site: Site, random: Random, machine: Machine) -> None:
    """The token counts only at the first start of a founder."""
    machine.flags = replace(machine.flags, token="a wrong token")


def use_other_secret(site: Site, random: Random, machine: Machine) -> None:
    secrets = [secret for secret in ("", "a wrong secret") if secret != machine.flags.secret]
    machine.flags = replace(machine.flags, secret=random.choice(secrets))


EARLIER_CLUSTER = Mistake("directory of an earlier cluster", take_from_earlier_cluster)
ADDED_WITH_STATE_NEW = Mistake("added member with state new", empty_with_state_new, loses_log=True)

AT_ANY_START = (
    Mistake("directory of another cluster", take_from_other_cluster),
    EARLIER_CLUSTER,
    Mistake("directory from another snapshot", restore_other_snapshot, loses_log=True),
    Mistake("wrong URL", use_unknown_url),
    Mistake("wrong token", use_other_token),
    Mistake("wrong secret", use_other_secret),
)
AT_A_RESTART = (
    Mistake("emptied directory, state new", empty_with_state_new, loses_log=True),
    Mistake("emptied directory, state existing", empty_with_state_existing, loses_log=True),
    Mistake("restore of one member", restore_first_snapshot, loses_log=True),
    Mistake("no data directory", leave_out_data_dir, loses_log=True),
)
