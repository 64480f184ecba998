"""A container runtime for tests of the kubelet, which runs no processes: tests decide what happens to its containers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from apiserver.client import TimerClock
from apiserver.nodes.runtime import (
    Container,
    ContainerConfig,
    Image,
    Limits,
    PullSecret,
    ResourceUsage,
    RuntimeFailure,
    Sandbox,
    SandboxConfig,
)
from apiserver.sandbox.safe_open import set_group
from kvcluster.support.files.removal import remove_dir


class FakeCommand:
    """A command that has already exited."""

    def __init__(self, output: str, exit_code: int) -> None:
        self.stdout = asyncio.StreamReader()
        self.stdout.feed_data(output.encode())
        self.stdout.feed_eof()
        self.stderr = None
        self._exit_code = exit_code

    async def write(self, data: bytes) -> None:
        raise BrokenPipeError

    def close_stdin(self) -> None: ...

    def resize(self, columns: int, rows: int) -> None: ...

    async def wait(self) -> int:
        return self._exit_code

    async def close(self) -> None: ...


class FakeRuntime:
    """A `Runtime` that only records calls and tracks state.

    Attributes:
        images: The names of the images that are present.
        registry: The names of the images that can be pulled.
        failures: The errors that the next calls raise, by method.
        outputs: The output and exit code of each command.
        configs: The container configurations by ID.
        ports: Maps pod ports to host ports.
        ignores_term: The names of the containers that only SIGKILL stops.
        found_problems: The result of `problems`.
        used_bytes: The memory usage of each container.
        calls: All calls so far.
    """

    def __init__(self, clock: TimerClock) -> None:
        self.on_change: Callable[[str], None] = lambda sandbox_id: None
        self.uses_sandbox = False
        self.images = {"pause"}
        self.registry = {"web:1", "web:2", "init:1", "log:1"}
        self.failures: dict[str, list[RuntimeFailure]] = {}
        self.sandboxes: dict[str, Sandbox] = {}
        self.sandbox_configs: dict[str, SandboxConfig] = {}
        self.containers: dict[str, Container] = {}
        self.configs: dict[str, ContainerConfig] = {}
        self.outputs: dict[str, tuple[str, int]] = {}
        self.ports: dict[int, int] = {}
        self.ignores_term: set[str] = set()
        self.used_bytes = 1
        self.secrets: Sequence[PullSecret] = ()
        self.calls: list[str] = []
        self.found_problems: list[str] = []
        self._clock = clock

    # ---- for tests

    def running(self) -> list[str]:
        return sorted(each.name for each in self.containers.values() if each.state == "running")

    def find(self, name: str) -> Container:
        """Returns the newest container with this name."""
        return max((each for each in self.containers.values() if each.name == name), key=lambda each: each.attempt)

    def exit(self, name: str, exit_code: int = 0) -> None:
        self._end(self.find(name).id, exit_code)

    def _end(self, id: str, exit_code: int) -> None:
        container = self.containers.get(id)
        if container is not None and container.state == "running":
            self.containers[id] = container._replace(
                state="exited", exit_code=exit_code, finished_s=self._clock.now_s()
            )
            self.on_change(container.sandbox_id)

    def _call(self, name: str, about: str) -> None:
        self.calls.append(f"{name} {about}")
        if self.failures.get(name):
            raise self.failures[name].pop(0)

    # ---- the interface

    async def version(self) -> tuple[str, str]:
        self._call("version", "")
        return "fake", "1.0"

    async def problems(self) -> list[str]:
        return self.found_problems

    async def run_sandbox(self, config: SandboxConfig) -> Sandbox:
        self._call("run_sandbox", config.name)
        id = f"sandbox{len(self.sandbox_configs)}"
        sandbox = Sandbox(
            id, config.name, config.namespace, config.uid, f"10.1.0.{len(self.sandbox_configs) + 2}", True,
            self._clock.now_s(), config.attempt,
        )  # fmt: skip
        self.sandboxes[id], self.sandbox_configs[id] = sandbox, config
        return sandbox

    async def stop_sandbox(self, sandbox_id: str) -> None:
        for container in list(self.containers.values()):
            if container.sandbox_id == sandbox_id:
                self._end(container.id, 137)
        if sandbox_id in self.sandboxes:
            self.sandboxes[sandbox_id] = self.sandboxes[sandbox_id]._replace(is_ready=False)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self.stop_sandbox(sandbox_id)
        self.containers = {id: each for id, each in self.containers.items() if each.sandbox_id != sandbox_id}
        self.sandboxes.pop(sandbox_id, None)

    async def list_sandboxes(self) -> list[Sandbox]:
        return list(self.sandboxes.values())

    async def mount_memory(self, directory: str, options: str, sub_path: str = "") -> str:
        self._call("mount_memory", options)
        return sub_path

    async def mount_image(self, image: str, directory: str, sub_path: str = "") -> str:
        self._call("mount_image", image)
        return sub_path

    async def set_group(self, volume: str, group: int, sub_path: str = "") -> bool:
        return set_group(volume, group, sub_path)

    async def remove_dir(self, path: str) -> None:
        remove_dir(path)

    async def create_container(self, sandbox_id: str, config: ContainerConfig) -> str:
        self._call("create_container", config.name)
        id = f"{config.name}{len(self.configs)}"
        self.configs[id] = config
        self.containers[id] = Container(
            id, sandbox_id, config.name, config.attempt, "created", config.image, self._clock.now_s(),
            annotations=config.annotations,
        )  # fmt: skip
        return id

    async def start_container(self, container_id: str) -> None:
        self._call("start_container", self.containers[container_id].name)
        self.containers[container_id] = self.containers[container_id]._replace(
            state="running", started_s=self._clock.now_s()
        )

    async def resize_container(self, container_id: str, limits: Limits) -> None:
        self._call("resize_container", f"{self.containers[container_id].name} {limits.cpu_millis}")

    async def stop_container(self, container_id: str, grace_s: float) -> None:
        container = self.containers.get(container_id)
        if container is None:
            return
        self._call("stop_container", f"{container.name} {round(grace_s)}")
        if container.name in self.ignores_term:
            await self._clock.sleep(grace_s)
            self._end(container_id, 137)
        self._end(container_id, 143)

    async def remove_container(self, container_id: str) -> None:
        self.containers.pop(container_id, None)

    async def list_containers(self) -> list[Container]:
        return list(self.containers.values())

    async def reopen_log(self, container_id: str) -> None:
        self._call("reopen_log", self.containers[container_id].name)

    async def pull_image(self, name: str, secrets: Sequence[PullSecret] = ()) -> str:
        self._call("pull_image", name)
        self.secrets = secrets
        if name not in self.registry:
            raise RuntimeFailure("", f"{name}: not found")
        self.images.add(name)
        return f"id of {name}"

    async def find_image(self, name: str) -> Image | None:
        return Image(f"id of {name}", [name], 5) if name in self.images else None

    async def list_images(self) -> list[Image]:
        return [Image(f"id of {name}", [name], 5) for name in sorted(self.images)]

    async def exec(
        self, container_id: str, command: Sequence[str], *, tty: bool = False, stdin: bool = False
    ) -> FakeCommand:
        self._call("exec", " ".join(command))
        return FakeCommand(*self.outputs.get(" ".join(command), ("", 0)))

    async def attach(self, container_id: str) -> FakeCommand:
        return FakeCommand("", 0)

    async def connect(
        self, sandbox_id: str, port: int, host: str = "", *, from_inside: bool = False
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if port not in self.ports:
            raise ConnectionRefusedError(111, "Connection refused")
        return await asyncio.open_connection("127.0.0.1", self.ports[port])

    async def stats(self) -> dict[str, ResourceUsage]:
        return {
            id: ResourceUsage(1, self.used_bytes) for id, each in self.containers.items() if each.state == "running"
        }
