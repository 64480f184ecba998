"""`apiserver nodes`: runs simulated or real nodes against an existing API server."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Coroutine, Sequence
from contextlib import ExitStack, nullcontext
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from apiserver.cli.clients import read_server_features, run_client
from apiserver.cli.running import fail, lock_names
from apiserver.client import Client, is_ready, wait_for
from apiserver.cluster.control import NodeControl, serve_control
from apiserver.cluster.free_nodes import find_free_nodes
from apiserver.cluster.runtimes import check_runtime, parse_extra_mounts
from apiserver.errors import ORDINARY_ERRORS, UnusableHostError, ignoring
from apiserver.features.delays import DELAY_TABLES, Delays
from apiserver.nodes.simulated import DeviceSource, Fleet, add_rules
from apiserver.testing.commands.label_selectors import reject_reference
from kvcluster.cli.running import UsageError
from kvcluster.support.concurrency.lifecycle import EXIT_S
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.listening import listen_tcp
from kvcluster.support.terminal import echo
lazy from apiserver.real_nodes.nodes import RealNodes

LOOPBACK = "127.0.0.1"
REGISTER_S = 10.0
"""The maximum time to hold the lock for choosing node names.

Without a limit, nodes whose API server is unreachable would block other processes on the host, including those of other
clusters.
"""
_NO_METRICS = (
    "kubectl top and HPAs do not see these nodes: the API server has no metrics.k8s.io. "
    "`apiserver up` has it, and `apiserver serve --node-metrics`."
)


def run_nodes(
    kubeconfig: Path,
    count: int,
    number: int | None,
    runtime: str,
    host: str | None,
    rules: Path | None,
    devices: Sequence[str],
    control_socket: Path | None,
    log_level: str,
    *,
    extra_mounts: Sequence[str] = (),
    allow_host_namespaces: bool = False,
    insecure: bool = False,
    storage: Path | None = None,
    assume_success: bool = True,
    feature_gates: str = "",
    delays: Delays = "fast",
) -> int:
    """Runs the nodes and returns the exit code.

    Args:
        number: The number of the first node; None selects the lowest free one.
        host: The kubelets' address (see RealNodes); None means 127.0.0.1.
        control_socket: Where to serve the control API for the nodes; None disables it.
        extra_mounts: The values of --extra-mount.
        storage: As for RealNodes.
    """
    for flag, value in (("--rules", rules), ("--devices", devices)):
        if value and runtime != "simulated":
            return fail(f"{flag}: only for simulated nodes, not for --runtime {runtime}", 2)
    if host and (problem := _find_listen_error(host) if runtime != "simulated" else "simulated nodes have no address"):
        return fail(f"--host {host}: {problem}", 2)

    async def start(client: Client) -> None:
        try:
            source = DeviceSource(devices)
            is_simulated = check_runtime(runtime) == "simulated"
            mounts = parse_extra_mounts(extra_mounts, runtime)
        except ValueError as cause:
            raise UsageError(str(cause)) from cause
        features = await read_server_features(client, feature_gates)
        with ExitStack() as name_lock:
            first = (
                await _choose_first_node(client, count, name_lock, are_real=not is_simulated)
                if number is None
                else number
            )
            echo(f"running node-{first}" + (f" to node-{first + count - 1}" if count > 1 else ""), flush=True)
            if not await _has_metrics(client):
                echo(_NO_METRICS, flush=True)
            registered: Coroutine[Any, Any, object]
            if is_simulated:
                fleet = Fleet(
                    client,
                    count,
                    first=first,
                    devices=source,
                    version=features.version,
                    feature_gates=features.overrides,
                    delays=delays,
                    assume_success=assume_success,
                )
                if rules is not None:
                    await _add_rule_file(client, fleet, rules)
                control = NodeControl(fleet)
                running = fleet.run()
                registered = fleet.registered.wait()
            else:
                nodes = RealNodes(
                    client,
                    count,
                    runtime=runtime,
                    features=features,
                    proxy_sync_s=DELAY_TABLES[delays].proxy_sync_s,
                    first=first,
                    host=LOOPBACK if host is None else host,
                    extra_mounts=mounts,
                    allow_host_namespaces=allow_host_namespaces,
                    insecure=insecure,
                    storage=storage,
                )
                control = NodeControl(nodes)
                running = nodes.run()
                registered = _wait_ready(client, f"node-{first}")
            async with serve_control(control_socket, control) if control_socket else nullcontext():
                await _run(running, registered, name_lock)

    return run_client(kubeconfig, log_level, "kubelet/kvcluster", start, stop_s=EXIT_S)


def _find_listen_error(host: str) -> str:
    """Returns why kubelets cannot listen on this address; "" if they can."""
    try:
        if ip_address(host).is_unspecified:
            return "expected the address that the API server connects to"
        listen_tcp(host, 0).close()
    except ValueError:
        return "expected an IP address"
    except OSError as error:
        return str(error.strerror)
    return ""


async def _add_rule_file(client: Client, fleet: Fleet, file: Path) -> None:
    try:
        rules = add_rules(file, fleet.pods)
    except ValueError as cause:
        raise UsageError(f"--rules {cause}") from cause
    for rule in rules:
        try:
            await reject_reference(client, rule.pods.label_selector, rule.pods.namespace)
        except ValueError as cause:
            raise UsageError(f"--rules {file}: {rule.method}: {cause}") from cause


async def _has_metrics(client: Client) -> bool:
    with ignoring("NotFound"):
        await client.raw("/apis/metrics.k8s.io")
        return True
    return False


async def _choose_first_node(client: Client, count: int, name_lock: ExitStack, *, are_real: bool) -> int:
    """Returns the number of the first free node. A lock serializes processes that start concurrently."""
    await find_free_nodes(client, count, are_real=are_real)  # waits for the server before taking the lock
    await lock_names(tempfile.gettempdir(), name_lock)
    return await find_free_nodes(client, count, are_real=are_real)


async def _run(running: Coroutine[Any, Any, None], registered: Coroutine[Any, Any, Any], name_lock: ExitStack) -> None:
    """Runs nodes until cancelled. Releases the lock when they are registered, or after REGISTER_S at the latest."""
    asyncio.get_running_loop().call_later(REGISTER_S, name_lock.close)
    tasks = Tasks(on_failure=lambda error: name_lock.close(), expected=ORDINARY_ERRORS)
    registering = tasks.start(registered, "wait for the registration")
    registering.add_done_callback(lambda _: name_lock.close())
    try:
        await running
    except UnusableHostError as cause:
        raise UsageError(str(cause)) from cause
    finally:
        await tasks.stop()


async def _wait_ready(client: Client, name: str) -> None:
    await wait_for(client, "nodes", lambda nodes: any(map(is_ready, nodes)), field_selector=f"metadata.name={name}")
