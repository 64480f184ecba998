"""Runs the servers of a round as processes, with their default periods."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from tests.connections.plan import Component
from tests.connections.rounds import Kill
from tests.histories.processes import Binaries, Process, server_command


class ProcessHost:
    """A Host whose processes import their packages from `checkout`, and write their logs into `directory`."""

    def __init__(self, directory: Path, checkout: Path) -> None:
        self.directory = directory
        self._binaries = Binaries(checkout)

    async def start_member(self, name: str, flags: Sequence[str]) -> Kill:
        return await self._start(name, self._binaries.python("kvcluster", "serve", *flags))

    async def start_api_server(self, port: int, store_url: str) -> Kill:
        return await self._start("apiserver", server_command(self._binaries, port, [store_url]))

    async def start_component(self, component: Component, kubeconfig: Path) -> Kill:
        return await self._start(component, self._binaries.python("apiserver", component, f"--kubeconfig={kubeconfig}"))

    async def _start(self, name: str, command: Sequence[str]) -> Kill:
        process = Process(command, self.directory / f"{name}.log")
        await process.start()
        return process.kill
