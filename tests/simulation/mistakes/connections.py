"""The connections between machines, as kvcluster/peer/tcp.py makes them. The gatekeepers decide; this module has no rules.

    DOWN ──dial──▶ HELLO_SENT ──on_hello──▶ RESPONSE_SENT ──on_response──▶ UP

Each arrow takes some steps, so a fault can come between the two decisions. A connection carries messages in one direction,
and ends when one of its two processes does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

from kvcluster.member import PeerMessage
from kvcluster.peer.gatekeeper import Gatekeeper
from kvcluster.peer.protocol import Hello
from tests.simulation.history import Violation
from tests.simulation.mistakes.machine import Machine
from tests.simulation.network import Network

MAX_RETRY_STEPS = 20
"""The longest wait before the next dial: one second, as in kvcluster/peer/tcp.py."""
MAX_HANDSHAKE_DELAY_STEPS = 2
"""The longest delay of a Hello. It is in the range of the network's delays."""
ALIAS = "http://alias."
"""A URL that begins with this instead of "http://" reaches the same machine, as a second DNS name does."""


class LinkState(Enum):
    DOWN = auto()
    HELLO_SENT = auto()
    RESPONSE_SENT = auto()
    UP = auto()


@dataclass(eq=False)
class _Link:
    """The link of one process to the member `peer_id`. A process is identified by its gatekeeper."""

    peer_id: int
    url: str = ""
    """The URL of the last dial."""
    state: LinkState = LinkState.DOWN
    due_step: int = 0
    hello: Hello | None = None
    """The Hello that is under way; None in a response if the secrets differ."""
    acceptor: Machine | None = None
    acceptor_process: Gatekeeper | None = None
    port: int | None = None
    """The number of the connection, if the acceptor has accepted it."""


class Connections:
    """Dials the peers of all running members, and carries messages over the connections that both sides have accepted.

    Attributes:
        rejections: The number of handshakes so far in which the dialer has not accepted the response.
    """

    def __init__(self, random: Random, network: Network, machines: Mapping[int, Machine]) -> None:
        self._random = random
        self._network = network
        self._machines = machines
        self._links: dict[int, dict[int, _Link]] = {}
        """The links by the number of the dialing machine, and by the ID of the peer."""
        self._accepted: list[tuple[Machine, Gatekeeper]] = []
        """The acceptor of each connection, by port."""
        self.rejections = 0

    def reset(self, machine: Machine) -> None:
        """Forgets the links of the machine's former process."""
        self._links[machine.id] = {}

    def update_links(self, machine: Machine) -> None:
        """Follows the gatekeeper's membership. A new URL is used for the next connection."""
        assert machine.gatekeeper is not None
        identity, links = machine.gatekeeper.identity, self._links[machine.id]
        for id in identity.membership.removed:
            links.pop(id, None)
        for id in identity.membership.members:
            if id != identity.member_id:
                links.setdefault(id, _Link(id))

    def is_up(self, machine: Machine, peer_id: int) -> bool:
        link = self._links[machine.id].get(peer_id)
        return link is not None and link.state is LinkState.UP

    def find_listener(self, dialer: Machine, url: str, now: int) -> Machine | None:
        """Returns the machine that responds to `dialer` at a URL, or None."""
        url = url.replace(ALIAS, "http://")
        for machine in self._machines.values():
            if machine.flags.url == url and machine.is_running(now):
                return machine if self._network.can_connect(dialer.id, machine.id) else None
        return None

    def send(self, machine: Machine, messages: Sequence[PeerMessage], now: int) -> None:
        """Sends the messages whose link is up, and drops the others. Raises Violation if one reaches another history."""
        assert machine.member is not None
        for message in messages:
            link = self._links[machine.id].get(message.to)
            if link is None or link.state is not LinkState.UP or not self._is_open(machine, link):
                machine.member.report_unreachable(message.to)
                continue
            assert link.acceptor is not None and link.port is not None
            if link.acceptor.directory.lineage is not machine.directory.lineage:
                raise Violation(f"machine {machine.id} sends a message to another history, at {link.url}")
            self._network.send_over(now, (machine.id, link.acceptor.id), link.port, message)

    def step(self, now: int) -> None:
        """Delivers the messages that have arrived, and continues the handshakes."""
        for port, message in self._network.deliver_with_ports(now):
            acceptor, process = self._accepted[port]
            if acceptor.gatekeeper is process and message.sender not in process.identity.membership.removed:
                acceptor.receive(message)
        for machine, link in self._list_links(now):
            if link.state is LinkState.UP:
                if not self._is_open(machine, link):
                    self._close(machine, link, now)
            elif now >= link.due_step:
                try:
                    self._continue_handshake(machine, link, now)
                except OSError:  # also from a gatekeeper whose disk is full
                    assert machine.gatekeeper is not None
                    machine.gatekeeper.on_unreachable(link.peer_id)
                    self._close(machine, link, now)

    def _list_links(self, now: int) -> Iterable[tuple[Machine, _Link]]:
        running = [machine for machine in self._machines.values() if machine.is_running(now)]
        return [(machine, link) for machine in running for link in self._links[machine.id].values()]

    def _continue_handshake(self, dialer: Machine, link: _Link, now: int) -> None:
        """Takes the link to its next state. Raises OSError if the dial fails."""
        assert dialer.gatekeeper is not None and dialer.member is not None
        link.due_step = now + self._random.randint(0, MAX_HANDSHAKE_DELAY_STEPS)
        if link.state is LinkState.DOWN:
            urls = dialer.gatekeeper.find_urls(link.peer_id)
            link.url = next((url for url in urls if url != link.url), link.url)  # two URLs alternate
            link.hello = dialer.gatekeeper.build_hello(link.peer_id)
            link.state = LinkState.HELLO_SENT
        elif link.state is LinkState.HELLO_SENT:
            self._respond(dialer, link, now)
            link.state = LinkState.RESPONSE_SENT
        else:
            acceptor = link.acceptor
            assert acceptor is not None
            if not self._network.can_connect(dialer.id, acceptor.id):
                raise TimeoutError
            if not dialer.gatekeeper.on_response(link.peer_id, link.hello):
                self.rejections += 1
                self._close(dialer, link, now)
            elif not self._is_open(dialer, link):
                self._close(dialer, link, now)
            else:
                dialer.directory.met.setdefault(link.peer_id, acceptor.directory)
                link.state = LinkState.UP
                dialer.member.report_reachable(link.peer_id)

    def _respond(self, dialer: Machine, link: _Link, now: int) -> None:
        """Passes the dialer's Hello to whichever process listens at the URL. Raises OSError if there is no response."""
        acceptor = self.find_listener(dialer, link.url, now)
        if acceptor is None:
            raise ConnectionRefusedError
        gatekeeper, hello = acceptor.gatekeeper, link.hello
        assert gatekeeper is not None and hello is not None and dialer.gatekeeper is not None
        link.acceptor, link.acceptor_process, link.port = acceptor, gatekeeper, None
        if acceptor.flags.secret != dialer.flags.secret:
            link.hello = None
            return
        link.hello = gatekeeper.build_hello(hello.sender)
        if not gatekeeper.on_hello(hello):
            return
        acceptor.directory.met.setdefault(hello.sender, dialer.directory)
        link.port = len(self._accepted)
        self._accepted.append((acceptor, gatekeeper))

        # An acceptor that lags does not know the dialer yet, or knows it at a former URL.
        announcement = dialer.gatekeeper.build_announcement()
        if announcement is not None:
            gatekeeper.on_announcement(hello.sender, announcement)
            back = self._links[acceptor.id].setdefault(hello.sender, _Link(hello.sender))
            if back.state is LinkState.DOWN:
                back.due_step = now

    def _is_open(self, dialer: Machine, link: _Link) -> bool:
        """Returns whether the acceptor has accepted the connection, and has not closed it since."""
        assert link.acceptor is not None and link.acceptor_process is not None
        if link.port is None or link.acceptor.gatekeeper is not link.acceptor_process:
            return False
        return dialer.config.id not in link.acceptor_process.identity.membership.removed

    def _close(self, dialer: Machine, link: _Link, now: int) -> None:
        assert dialer.member is not None
        link.state = LinkState.DOWN
        link.due_step = now + self._random.randint(1, MAX_RETRY_STEPS)
        dialer.member.report_unreachable(link.peer_id)
