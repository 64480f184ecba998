"""Draws the setup and the faults of a round from its seed."""

from __future__ import annotations

from enum import StrEnum
from random import Random
from typing import NamedTuple

from tests.connections.relay import Fault

MEMBERS = range(3)
DURATIONS_S = (0, 2, 8)
"""How long a fault lasts once it has acted: no longer, more than an election timeout, and more than a handshake may take."""
KUBERNETES_SHARE = 0.2
"""These rounds take most of the time, and have few variants."""


class Certificates(StrEnum):
    NONE = "no certificates"
    FIRST_MEMBER = "--peer-auto-tls on m0"
    AUTO = "--peer-auto-tls"
    MUTUAL = "mTLS"


class Component(StrEnum):
    """A command of `apiserver`."""

    SCHEDULER = "scheduler"
    CONTROLLERS = "controllers"


class Disturb(NamedTuple):
    """A fault of the relays with these names, all at the same time."""

    relays: tuple[str, ...]
    fault: Fault
    duration_s: float

    def __str__(self) -> str:
        return f"{self.fault} at {' and '.join(self.relays)} for {self.duration_s} s"


class Vanish(NamedTuple):
    """A member's host disappears without a reset. The member returns with the same URLs, which lead to a new address."""

    member: int
    duration_s: float

    def __str__(self) -> str:
        return f"m{self.member} vanishes for {self.duration_s} s"


class Move(NamedTuple):
    """A member gets a new peer URL. If a member is `absent` meanwhile, it returns only after the third one has failed."""

    member: int
    scheme: str
    absent: int | None

    def __str__(self) -> str:
        move = f"m{self.member} moves to a new {self.scheme} URL"
        return move if self.absent is None else f"{move} while m{self.absent} is down"


class StorePlan(NamedTuple):
    """A round with three members.

    Attributes:
        schemes: The scheme of each member's first peer URL.
        has_secret: Whether the members have a --peer-secret-file.
        victim: The member that is killed after the steps, if any. Then the quorum needs the links between the other two.
    """

    certificates: Certificates
    schemes: tuple[str, ...]
    has_secret: bool
    steps: tuple[Disturb | Vanish | Move, ...]
    victim: int | None

    def __str__(self) -> str:
        setup = f"{'/'.join(self.schemes)} peers with {self.certificates}"
        if self.has_secret:
            setup += " and a secret"
        parts = [setup, *map(str, self.steps)]
        if self.victim is not None:
            parts.append(f"m{self.victim} is killed")
        return "; ".join(parts)


class KubernetesPlan(NamedTuple):
    """A round with a component. The relay "apiserver" is in front of the API server, and "store" is behind it."""

    component: Component
    steps: tuple[Disturb, ...]

    def __str__(self) -> str:
        return "; ".join([f"apiserver {self.component}", *map(str, self.steps)])


class Defect(StrEnum):
    """A fault of one member that lasts until the end of the round."""

    DOWN = "is down"
    FROZEN = "is frozen"
    """Its ports accept connections, but no byte passes in either direction."""
    CUT_OFF = "is cut off"
    """Clients reach it, but its connections to and from its peers are silent."""
    WRONG_CERTIFICATE = "has a wrong peer certificate"
    WRONG_PORT = "listens on a wrong peer port"
    """It can still dial its peers."""


class Restart(StrEnum):
    BROKEN = "the broken member restarts"
    HEALTHY = "the healthy members restart together"
    ROLLING = "the healthy members restart in turn"
    ALL = "all members restart"
    """The broken member is back first, unless it is down."""


class LastingPlan(NamedTuple):
    """A round with three members, of which one breaks and stays broken.

    Attributes:
        breaks_leader: Whether the leader breaks, or a follower.
        position: The index of the broken member among the endpoints of each client.
    """

    certificates: Certificates
    defect: Defect
    breaks_leader: bool
    position: int
    restarts: tuple[Restart, ...]

    def __str__(self) -> str:
        role = "the leader" if self.breaks_leader else "a follower"
        return "; ".join([self.certificates, f"{role} at endpoint {self.position} {self.defect}", *self.restarts])


Plan = StorePlan | KubernetesPlan | LastingPlan


def draw_lasting_plan(seed: int) -> LastingPlan:
    random = Random(seed)
    defect = list(Defect)[seed % len(Defect)]  # so that even a short run has each defect
    certificates = random.choice([Certificates.NONE, Certificates.MUTUAL])
    if defect is Defect.WRONG_CERTIFICATE:
        certificates = Certificates.MUTUAL
    restarts = [random.choice([Restart.HEALTHY, Restart.ROLLING, Restart.ALL])]
    # A misconfiguration begins with a restart anyway, and no client would notice the restart of a frozen member.
    if defect is Defect.CUT_OFF:
        restarts.append(Restart.BROKEN)
        random.shuffle(restarts)
    [position] = random.choices(MEMBERS, weights=[4, 1, 1])  # our client begins with the first endpoint
    breaks_leader = random.choice([False, True])
    return LastingPlan(certificates, defect, breaks_leader, position, tuple(restarts))


def draw_plan(seed: int) -> StorePlan | KubernetesPlan:
    random = Random(seed)
    if random.random() < KUBERNETES_SHARE:
        return _draw_kubernetes_plan(random)
    return _draw_store_plan(random)


def _draw_kubernetes_plan(random: Random) -> KubernetesPlan:
    relays = random.choices(["apiserver", "store"], weights=[3, 1], k=random.randint(1, 2))
    steps = tuple(_draw_disturbance(random, [relay]) for relay in relays)
    return KubernetesPlan(random.choice(list(Component)), steps)


def _draw_store_plan(random: Random) -> StorePlan:
    certificates = random.choices(list(Certificates), weights=[3, 1, 2, 2])[0]
    possible_schemes = ["http"]
    if certificates in (Certificates.AUTO, Certificates.MUTUAL):
        possible_schemes.append("https")
    first_schemes = tuple(random.choices(possible_schemes, k=len(MEMBERS)))

    schemes = list(first_schemes)
    steps: list[Disturb | Vanish | Move] = []
    for kind in random.choices(["peer", "client", "vanish", "move"], weights=[2, 1, 1, 1], k=random.randint(1, 3)):
        member, other = random.sample(MEMBERS, 2)
        if kind == "vanish":
            steps.append(Vanish(member, random.choice(DURATIONS_S)))
        elif kind == "move":
            absent = random.choice([other, other, None])
            # A member that missed the update must not follow a peer from https to http, so that quorum would not be correct.
            if absent is None or schemes[member] == "http":
                schemes[member] = random.choice(possible_schemes)
            steps.append(Move(member, schemes[member], absent))
        else:
            numbers = sorted(random.sample(MEMBERS, random.randint(1, len(MEMBERS))))
            steps.append(_draw_disturbance(random, [f"m{number}-{kind}" for number in numbers]))
    has_secret = random.choice([False, True])
    return StorePlan(certificates, first_schemes, has_secret, tuple(steps), victim=random.choice([*MEMBERS, None]))


def _draw_disturbance(random: Random, relays: list[str]) -> Disturb:
    return Disturb(tuple(relays), random.choice(list(Fault)), random.choice(DURATIONS_S))
