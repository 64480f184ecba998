"""Runs the scripts testdata/*.txt, which drive a group of members step by step and show everything they send and store.

Commands (numbers are member ids; with the argument `quiet` a command prints only "ok" or its error):
    add 1 2 3 [learners=4,5 pre-vote=no check-quorum=no inflight=N message-bytes=N uncommitted-bytes=N committed-bytes=N
               pending-reads=N snapshot-ticks=N]    starts a new group
    elect 1             member 1 campaigns, and the group stabilizes quietly
    campaign 1          tick 1 10         tick-until-candidate 3
    propose 1 a b c     read 2 context    transfer 1 3
    change 1 voters=1,2 [learners=3]      proposes a configuration at member 1
    step 2 1 APP [term=N log=TERM/INDEX entries=TERM,TERM commit=N reject=yes hint=N context=X round=N snapshot=TERM/INDEX
                  voters=1,2]             member 1 gets this message from member 2, and processes one Ready
    ready 1             processes one Ready of member 1: persists it, then sends its messages
    deliver 2           delivers all messages to member 2
    stabilize [1 2 3]   repeats ready and deliver until nothing changes
    drop 1 2 [type=APP] loses the messages in flight from 1 to 2
    isolate 3  heal     loses all messages from and to 3 that are sent until `heal`
    restart 3           restarts member 3 from its storage; whatever was not persisted is lost
    unreachable 1 3     reachable 1 3     reports to member 1 whether member 3 can be reached
    snapshot 1 5 [keep=N]   creates a snapshot at index 5 and compacts the log, except for the N entries before it
    room 3 [BYTES]      member 3 reports that it has only this much disk space, or enough again
    send-snapshot 1 3   snapshot-arrived 1 3      what the driver of leader 1 calls for member 3
    pause-applying 1 5  resume-applying 1         member 1 has applied only the entries up to 5, and then goes on
    log 1   state   progress 1   applied 1
"""

from __future__ import annotations

from pathlib import Path

import pytest

from kvcluster.raft import (
    Config,
    ConfState,
    Entry,
    EntryType,
    MemoryStorage,
    Message,
    MessageType,
    ProposalDropped,
    RawNode,
    Role,
    Snapshot,
    StepRejected,
    build_conf_state,
)
from tests.kvcluster.raft.describing import describe_entry, describe_message, describe_ready

TESTDATA = Path(__file__).parent / "testdata"


def parse_numbers(text: str, separator: str = ",") -> list[int]:
    return [int(word) for word in text.split(separator) if word]


def parse_conf_state(data: bytes) -> ConfState:
    """Reads the data of a configuration change, such as b"1,2+3": the voters, and the learners."""
    voters, _, learners = data.decode().partition("+")
    return build_conf_state(parse_numbers(voters), parse_numbers(learners))


def parse_message(arguments: list[str], options: dict[str, str]) -> Message:
    sender, to, type = arguments
    log_term, index = parse_numbers(options.get("log", "0/0"), "/")
    terms = parse_numbers(options.get("entries", ""))
    context = options.get("context", "").encode()
    if "round" in options:
        context = int(options["round"]).to_bytes(8, "big")
    snapshot = None
    if "snapshot" in options:
        snapshot_term, snapshot_index = parse_numbers(options["snapshot"], "/")
        snapshot = Snapshot(snapshot_index, snapshot_term, parse_conf_state(options.get("voters", "1,2,3").encode()))
    return Message(
        MessageType[type],
        to=int(to),
        sender=int(sender),
        term=int(options.get("term", 0)),
        log_term=log_term,
        index=index,
        entries=[Entry(term, number, EntryType.NORMAL, b"x") for number, term in enumerate(terms, index + 1)],
        commit=int(options.get("commit", 0)),
        reject="reject" in options,
        reject_hint=int(options.get("hint", 0)),
        context=context,
        snapshot=snapshot,
    )


class Group:
    """Members, their storages, and the messages that are in flight between them (`network`)."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self.nodes: dict[int, RawNode] = {}
        self.storages: dict[int, MemoryStorage] = {}
        self.configs: dict[int, Config] = {}
        self.applied: dict[int, list[str]] = {}
        self.network: list[Message] = []
        self.isolated: list[int] = []
        self.lines: list[str] = []

    def execute(self, command) -> str:
        self.lines = []
        handler = getattr(self, "do_" + command.name.replace("-", "_"), None)
        assert handler is not None, f"{command.where}: no command {command.name}"
        quiet = "quiet" in command.arguments
        arguments = [word for word in command.arguments if word != "quiet"]
        try:
            handler(arguments, command.options)
        except (ProposalDropped, StepRejected, ValueError) as error:
            return f"{type(error).__name__}: {error}"
        for node in self.nodes.values():
            node.check_invariants()
        return "ok" if quiet else "\n".join(self.lines)

    def do_add(self, arguments, options) -> None:
        self._reset()
        voters, learners = [int(word) for word in arguments], parse_numbers(options.get("learners", ""))
        for id in voters + learners:
            self.storages[id] = MemoryStorage(voters, learners)
            self.configs[id] = Config(
                id=id,
                storage=self.storages[id],
                election_ticks=int(options.get("election", 3)),
                seed=1,
                pre_vote=options.get("pre-vote", "yes") == "yes",
                check_quorum=options.get("check-quorum", "yes") == "yes",
                max_inflight_messages=int(options.get("inflight", 256)),
                max_message_size_bytes=int(options.get("message-bytes", 1 << 20)),
                max_uncommitted_size_bytes=int(options.get("uncommitted-bytes", 1 << 20)),
                max_committed_size_bytes=int(options.get("committed-bytes", 1 << 20)),
                max_pending_reads=int(options.get("pending-reads", 100)),
                snapshot_timeout_ticks=int(options.get("snapshot-ticks", 100)),
            )
            self.nodes[id] = RawNode(self.configs[id])
            self.applied[id] = []

    def do_campaign(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].campaign()

    def do_elect(self, arguments, options) -> None:
        node = self.nodes[int(arguments[0])]
        node.campaign()
        self.do_stabilize([], {})
        self.lines = [f"{node.role.name} term:{node.term}"]

    def do_tick(self, arguments, options) -> None:
        for _ in range(int(arguments[1])):
            self.nodes[int(arguments[0])].tick()

    def do_tick_until_candidate(self, arguments, options) -> None:
        node = self.nodes[int(arguments[0])]
        while node.role is Role.FOLLOWER:
            node.tick()
        self.lines.append(node.role.name)

    def do_propose(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].propose([word.encode() for word in arguments[1:]])

    def do_change(self, arguments, options) -> None:
        data = options["voters"] + ("+" + options["learners"] if "learners" in options else "")
        self.nodes[int(arguments[0])].propose_conf_change(data.encode())

    def do_step(self, arguments, options) -> None:
        message = parse_message(arguments, options)
        self.nodes[message.to].step(message)
        self.do_ready([message.to], {})

    def do_room(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].report_room(int(arguments[1]) if arguments[1:] else None)

    def do_send_snapshot(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].send_snapshot(int(arguments[1]))
        self.do_ready(arguments, {})

    def do_snapshot_arrived(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].report_snapshot(int(arguments[1]), ok=True)

    def do_pause_applying(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].report_applied(int(arguments[1]), is_paused=True)

    def do_resume_applying(self, arguments, options) -> None:
        node = self.nodes[int(arguments[0])]
        node.report_applied(node.applied, is_paused=False)

    def do_read(self, arguments, options) -> None:
        asked = self.nodes[int(arguments[0])].read_index(arguments[1].encode())
        self.lines.append("asked" if asked else "no leader")

    def do_transfer(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].transfer_leader(int(arguments[1]))

    def do_unreachable(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].report_unreachable(int(arguments[1]))

    def do_reachable(self, arguments, options) -> None:
        self.nodes[int(arguments[0])].report_reachable(int(arguments[1]))

    def do_ready(self, arguments, options) -> None:
        id = int(arguments[0])
        if not self.nodes[id].has_ready():
            self.lines.append("nothing")
            return
        self._ready(id, "")

    def _ready(self, id: int, indent: str) -> None:
        node, storage = self.nodes[id], self.storages[id]
        ready = node.ready()
        self.lines.extend(indent + line for line in describe_ready(ready))
        changes = [entry for entry in ready.committed if entry.type == EntryType.CONF_CHANGE]
        stored = storage.initial_state()[0]
        has_new_vote = (node.term, node.status().vote) != (stored.term, stored.vote)
        assert ready.must_sync == bool(ready.entries or ready.snapshot or has_new_vote or changes)
        if ready.snapshot is not None:
            storage.apply_snapshot(ready.snapshot)
            self.applied[id] = ready.snapshot.data.decode().split()
        storage.append(ready.entries)
        if ready.hard_state is not None:
            storage.set_hard_state(ready.hard_state)
        for m in ready.messages:
            if m.to not in self.isolated and m.sender not in self.isolated:
                self.network.append(m)
        node.advance(ready)
        self.applied[id].extend(entry.data.decode() for entry in ready.committed if entry.data)
        for change in changes:
            node.apply_conf_change(parse_conf_state(change.data))
            storage.set_conf_state(node.conf_state)
        storage.check_invariants()

    def do_deliver(self, arguments, options) -> None:
        self._deliver(int(arguments[0]), "")

    def _deliver(self, id: int, indent: str) -> None:
        delivered = [m for m in self.network if m.to == id]
        self.network = [m for m in self.network if m.to != id]
        for m in delivered:
            self.lines.append(f"{indent}{describe_message(m)}")
            self.nodes[id].step(m)

    def do_stabilize(self, arguments, options) -> None:
        ids = [int(word) for word in arguments] or list(self.nodes)
        has_changed = True
        while has_changed:
            has_changed = False
            for id in ids:
                if self.nodes[id].has_ready():
                    has_changed = True
                    self.lines.append(f"> {id} ready")
                    self._ready(id, "    ")
            for id in ids:
                if any(m.to == id for m in self.network):
                    has_changed = True
                    self.lines.append(f"> {id} receives")
                    self._deliver(id, "    ")

    def do_drop(self, arguments, options) -> None:
        sender, to = int(arguments[0]), int(arguments[1])
        kept = []
        for m in self.network:
            if m.sender == sender and m.to == to and options.get("type", m.type.name) == m.type.name:
                self.lines.append(f"dropped {describe_message(m)}")
            else:
                kept.append(m)
        self.network = kept

    def do_isolate(self, arguments, options) -> None:
        self.isolated.append(int(arguments[0]))

    def do_heal(self, arguments, options) -> None:
        self.isolated.clear()

    def do_restart(self, arguments, options) -> None:
        id = int(arguments[0])
        snapshot = self.storages[id].snapshot()
        self.applied[id] = snapshot.data.decode().split()
        self.nodes[id] = RawNode(self.configs[id])

    def do_snapshot(self, arguments, options) -> None:
        id, index = int(arguments[0]), int(arguments[1])
        assert self.nodes[id].applied == index, "this member has not applied exactly this index"
        self.storages[id].create_snapshot(index, " ".join(self.applied[id]).encode())
        self.storages[id].compact(index - int(options.get("keep", 0)))

    def do_log(self, arguments, options) -> None:
        storage = self.storages[int(arguments[0])]
        first, last = storage.first_index(), storage.last_index()
        if storage.snapshot().index:
            self.lines.append(f"snapshot {storage.snapshot().term}/{storage.snapshot().index}")
        if first <= last:
            self.lines.extend(describe_entry(entry) for entry in storage.entries(first, last + 1, 1 << 20))

    def do_applied(self, arguments, options) -> None:
        self.lines.append(" ".join(self.applied[int(arguments[0])]) or "nothing")

    def do_state(self, arguments, options) -> None:
        for node in self.nodes.values():
            s = node.status()
            self.lines.append(
                f"{s.id} {s.role.name} term:{s.term} leader:{s.leader} commit:{s.commit} last:{s.last_index}"
            )

    def do_progress(self, arguments, options) -> None:
        for id, p in self.nodes[int(arguments[0])].status().progress.items():
            paused = " paused" if p.is_paused else ""
            self.lines.append(f"{id} {p.state.name} match:{p.match} next:{p.next}{paused}")


@pytest.mark.parametrize("path", sorted(TESTDATA.glob("*.txt")), ids=lambda path: path.stem)
def test_scripts(path: Path, run_script):
    run_script(path, Group().execute)
