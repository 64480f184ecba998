"""What `kube.node(…)` does with a real node. `NodeHandle` (nodes/simulated/faults) does the same with a simulated one."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn

from apiserver.client import Client
from apiserver.nodes.simulated.faults.draining import cordon, drain
from apiserver.objects import api

if TYPE_CHECKING:
    from apiserver.cluster.hooks import RealNodes


class RealNodeHandle:
    """Controls one real node. See `Node` for the methods. Raises ValueError if there is no such node."""

    def __init__(self, nodes: RealNodes, client: Client, name: str) -> None:
        if name not in nodes.list_nodes():
            raise ValueError(f"there is no node {name!r}; the nodes are: {', '.join(sorted(nodes.list_nodes()))}")
        self._nodes = nodes
        self._client = client
        self.name = name

    def __repr__(self) -> str:
        return f"<node {self.name}{'' if self._is_running else ', failed'}>"

    @property
    def _is_running(self) -> bool:
        return self._nodes.list_nodes().get(self.name, False)

    async def fail(self) -> None:
        if self._is_running:
            await self._nodes.kill(self.name)

    def recover(self) -> None:
        if not self._is_running:
            self._nodes.start(self.name)

    async def drain(self, *, force: bool, timeout_s: float, timeout_hint: str) -> None:
        await drain(self._client, self.name, force=force, timeout_s=timeout_s, timeout_hint=timeout_hint)

    async def cordon(self) -> None:
        await cordon(self._client, self.name, is_cordoned=True)

    async def uncordon(self) -> None:
        await cordon(self._client, self.name, is_cordoned=False)

    async def remove(self) -> None:
        await self._client.delete(api.NODES, self.name)

    def pressure(self, resource: str) -> NoReturn:
        self._reject("pressure")

    async def reboot(self, *, wait: bool, timeout_s: float) -> NoReturn:
        self._reject("reboot")

    async def set_devices(self, devices: object) -> NoReturn:
        self._reject("set_devices")

    def device(self, name: str, driver: str) -> NoReturn:
        self._reject("device")

    def _reject(self, method: str) -> NoReturn:
        raise RuntimeError(f'`{method}` needs a simulated node, and {self.name} is real; use runtime="simulated"')
