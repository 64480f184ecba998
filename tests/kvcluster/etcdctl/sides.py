"""Runs a script of etcdctl commands on a real etcd 3.5.1 and on our server at the same time."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from kvcluster import connect
from kvcluster.member import member_id
from tests.helpers.ports import free_ports
from tests.helpers.processes import find_bundled, run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.etcdctl.script import Normalizer, Script, Step, fill, first_id, readable

KINDS = ("etcd", "ours")


class Side(NamedTuple):
    """A cluster of etcd or of our servers. addresses: host:port of all listeners."""

    kind: str
    urls: list[str]
    addresses: list[str]
    logs: list[Path]


@contextlib.contextmanager
def serving(kind: str, members: int, directory: Path) -> Iterator[Side]:
    """Runs a cluster. kind: "etcd" or "ours". It may have no leader yet: see `wait_ready`."""
    ports = free_ports(2 * members)
    clients, peers = ports[:members], sorted(ports[members:], key=_member_id)
    cluster = ",".join(f"m{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
    logs = [directory / f"{kind}-{number}.log" for number in range(members)]
    with contextlib.ExitStack() as stack:
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            client_url, peer_url = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
            flags = [
                "--name", f"m{number}", "--initial-cluster", cluster,
                "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
                "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
                "--strict-reconfig-check=false",  # with it, etcd rejects membership changes for 5 s after the start
            ]  # fmt: skip
            command = [*_member_command(kind, directory / f"{kind}-{number}"), *flags]
            log = stack.enter_context(logs[number].open("wb"))
            stack.enter_context(run_process(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL))
        addresses = [f"127.0.0.1:{port}" for port in (*clients, *peers)]
        yield Side(kind, [f"http://127.0.0.1:{port}" for port in clients], addresses, logs)


def _member_id(peer_port: int) -> int:
    """Members are listed in the order of their ids. They are named in this order, so that m0 is the first on both sides."""
    return member_id([f"http://127.0.0.1:{peer_port}"], "etcd-cluster")


def _member_command(kind: str, data: Path) -> list[str]:
    """The beginning of the command that runs a member."""
    flags = ["--data-dir", str(data), "--unsafe-no-fsync", "--log-level", "error", "--bcrypt-cost", "4"]
    if kind == "ours":
        return [sys.executable, "-m", "kvcluster", "serve", *flags]
    binary = find_bundled("etcd")
    assert binary, "etcd is not installed; `make test` installs it"
    return [binary, *flags]


def wait_ready(binary: str, side: Side) -> None:
    """Returns when every member has served a linearizable read. Fails after WAIT_S."""
    end = time.monotonic() + WAIT_S
    for url in side.urls:
        command = [binary, "--endpoints", url, "--dial-timeout", "10s", "--command-timeout", "10s", "get", "ready"]
        while (run := subprocess.run(command, env=environment(), capture_output=True, check=False)).returncode:
            logged = "\n".join(log.read_text() for log in side.logs)
            assert time.monotonic() < end, f"{side.kind} at {url}: {run.stderr.decode()}\n{logged}"


def environment() -> dict[str, str]:
    """The environment variables for etcdctl. With one core it takes a tenth less CPU time."""
    kept = {name: os.environ[name] for name in ("PATH", "HOME", "GOGC", "GOMEMLIMIT") if name in os.environ}
    return {**kept, "ETCDCTL_API": "3", "GOMAXPROCS": "1"}


class Player:
    """Runs the steps of a script on one side. values: the variables."""

    def __init__(self, binary: str, side: Side, directory: Path) -> None:
        self._binary = binary
        self.urls = side.urls
        self._side = side
        self._normalizer = Normalizer(side.addresses, directory)
        self.values: dict[str, str | int] = {"urls": ",".join(side.urls), "tmp": str(directory)}
        for number, url in enumerate(side.urls):
            self.values[f"url{number}"] = url

    def run(self, step: Step) -> list[str]:
        """Runs a step. Returns its output, without allowed differences, and its exit code, as lines."""
        arguments = shlex.split(fill(step.command, self.values))
        stdin = fill(step.stdin, self.values).encode()
        if step.lines is not None:
            return self._normalizer.normalize("\n".join(self._first_lines(arguments, stdin, step.lines))).splitlines()
        code, out, err = self.call(arguments, stdin)
        text = readable(arguments, out)
        if step.capture:
            self.values[step.capture] = first_id(text)
        errors = self._normalizer.normalize(err.decode(errors="backslashreplace")).splitlines()
        output = self._normalizer.normalize(text).splitlines()
        return [*output, *(f"stderr: {line}" for line in errors), f"exit code {code}"]

    def call(self, arguments: Sequence[str], stdin: bytes = b"") -> tuple[int, bytes, bytes]:
        """Runs etcdctl to its end, with the endpoints in the arguments, or otherwise with all members."""
        command = [self._binary, "--dial-timeout", f"{WAIT_S}s", "--command-timeout", f"{WAIT_S}s"]
        if "--endpoints" not in arguments:  # otherwise etcdctl would use both
            command += ["--endpoints", str(self.values["urls"])]
        run = subprocess.run(
            [*command, *arguments], input=stdin, capture_output=True, env=environment(), timeout=WAIT_S, check=False
        )
        return run.returncode, run.stdout, run.stderr

    def _first_lines(self, arguments: Sequence[str], stdin: bytes, count: int) -> list[str]:
        """Runs a command that does not exit by itself, and returns its first lines; empty ones if it exits early."""
        process = subprocess.Popen(
            [self._binary, "--endpoints", self._side.urls[0], *arguments],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment(),
        )  # fmt: skip
        is_late = threading.Event()
        time_limit = threading.Timer(WAIT_S, lambda: (is_late.set(), process.kill()))
        time_limit.start()
        assert process.stdin is not None and process.stdout is not None
        try:
            process.stdin.write(stdin)
            process.stdin.flush()
            lines = [process.stdout.readline().decode(errors="backslashreplace").rstrip("\n") for _ in range(count)]
            assert not is_late.is_set(), f"{self._side.kind}: only these lines arrived within {WAIT_S} s: {lines}"
            process.send_signal(signal.SIGINT)
            return lines
        finally:
            process.stdin.close()
            process.stdout.read()
            process.wait()
            time_limit.cancel()


async def prepare(players: Sequence[Player]) -> None:
    """Empties the stores, gives them equal revisions, makes m0 the leader, and sets the variables for revision and ids."""
    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(await connect(player.urls)) for player in players]
        revisions = []
        for client in clients:
            for lease in await client.leases():
                await client.revoke(lease)
            revisions.append((await client.delete(b"\0", b"\0")).revision)
        if len(set(revisions)) > 1:  # each store gets at least two more: a put and a delete
            for client, revision in zip(clients, revisions, strict=True):
                for _ in range(max(revisions) - revision + 1):
                    await client.put(b"filler", b"")
                await client.delete(b"filler")
        for player, client in zip(players, clients, strict=True):
            player.values["rev"] = (await client.get(b"filler")).revision
            members = {member.name: f"{member.id:x}" for member in await client.members()}
            player.values |= members
            if len(members) > 1:
                player.call(["move-leader", members["m0"]])


async def run_script(script: Script, players: Sequence[Player]) -> list[list[str]]:
    """Runs a script on all sides, each step at the same time. Returns the commands with their output, for each side."""
    await prepare(players)
    transcripts: list[list[str]] = [[] for _ in players]
    for step in script.steps:
        outputs = await asyncio.gather(*(asyncio.to_thread(player.run, step) for player in players))
        for transcript, lines in zip(transcripts, outputs, strict=True):
            transcript += [f"$ {step.command}", *lines]
    return transcripts
