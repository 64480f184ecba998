"""Race-free subPath mounts for runtimes that mount by path.

Until the runtime has mounted a path, another container may replace it with a symlink. So the path is opened once and
bind-mounted under the pod's log directory, which no container can change. The runtime gets that path.

Upstream: pkg/volume/util/subpath.
"""

from __future__ import annotations

import os
import secrets
from contextlib import suppress

from apiserver.nodes.runtime import Mount, RuntimeFailure
from apiserver.real_nodes.runtimes.isolation import mounts
from apiserver.real_nodes.runtimes.node_network import NodeNamespace
from apiserver.sandbox import kernel


class SubPathMounts:
    """The subPath mounts that one container needs until it has started.

    Args:
        network: The namespaces of the runtime. With None it runs on the host, where only root may mount.
        directory: The pod's log directory.
    """

    def __init__(self, network: NodeNamespace | None, directory: str) -> None:
        self._network, self._directory = network, directory
        self._paths: list[str] = []

    async def bind(self, mount: Mount) -> Mount:
        """Returns the mount with a path that no container can change. Raises RuntimeFailure."""
        if not mount.sub_path:
            return mount
        path = f"{self._directory}/.part-{secrets.token_hex(8)}"
        self._paths.append(path)
        try:
            if self._network is not None:
                await self._network.bind(mount.host_path, mount.sub_path, path)
            else:
                mounts.bind(mount.host_path, mount.sub_path, path)
        except OSError as error:
            message = f'failed to prepare subPath "{mount.sub_path}": {error.strerror}'
            raise RuntimeFailure("CreateContainerError", message) from error
        return mount._replace(host_path=path, sub_path="")

    def release(self) -> None:
        """Unmounts the paths. A running container is not affected, because it has its own mounts."""
        for path in filter(os.path.lexists, self._paths):
            if self._network is None:
                with suppress(OSError):  # it was not mounted
                    kernel.detach(path)
            os.rmdir(path) if os.path.isdir(path) else os.unlink(path)
        self._paths.clear()
