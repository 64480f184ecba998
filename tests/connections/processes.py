"""Runs the servers of a round as processes, with their default periods."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import psutil

from kvcluster.client import TlsConfig
from tests.connections.plan import Component
from tests.connections.rounds import Kill
from tests.histories.processes import Binaries, Process, server_command


class ProcessHost:
    """A Host whose processes write their logs into `directory`."""

    def __init__(self, directory: Path, binaries: Binaries, etcdctl: str | None) -> None:
        self.directory = directory
        self.etcdctl = etcdctl
        self._binaries = binaries
        self._pids: dict[str, int] = {}

    def has_dialed(self, name: str, source_port: int) -> bool:
        try:
            connections = psutil.Process(self._pids[name]).net_connections("tcp4")
        except psutil.NoSuchProcess:
            return False
        return any(connection.laddr.port == source_port for connection in connections)

    async def start_member(self, name: str, flags: Sequence[str]) -> Kill:
        return await self._start(name, [*self._binaries.member(), *flags])

    async def start_api_server(self, port: int, store_urls: Sequence[str], store_tls: TlsConfig) -> Kill:
        command = server_command(self._binaries, port, store_urls)
        if any(store_tls):
            command += [
                f"--etcd-cafile={store_tls.ca_file}",
                f"--etcd-certfile={store_tls.cert_file}",
                f"--etcd-keyfile={store_tls.key_file}",
            ]
        return await self._start("apiserver", command)

    async def start_component(self, component: Component, kubeconfig: Path) -> Kill:
        return await self._start(component, self._binaries.python("apiserver", component, f"--kubeconfig={kubeconfig}"))

    async def _start(self, name: str, command: Sequence[str]) -> Kill:
        process = Process(command, self.directory / f"{name}.log")
        await process.start()
        self._pids[name] = process.pid
        return process.kill
