"""The process of one cluster of the stand-in for kind. It is an `apiserver up` with kind's nodes and objects.

It reads a line of JSON from stdin: the path of its log, that of the record of its temporary directories, and an `Order`. When the
cluster is ready, it prints a `ClusterInfo` as JSON. If the start fails, it writes the reason to the log and exits.
"""

# ruff: noqa: E402 - the imports are most of the start-up time, so they are prepared

from __future__ import annotations

import gc

gc.disable()  # until the cluster is ready; what the start loads stays in memory

from apiserver.cli.running import LEVELS, fail, import_aiohttp

import_aiohttp()  # before another module imports it

import asyncio
import json
import os
import socket
import sys
from functools import partial

import click
from click.core import ParameterSource

from apiserver.cli.background import STOP_S
from apiserver.cli.kind import objects
from apiserver.cli.kind.config import (
    OPTIONS_VARIABLE,
    UNSUPPORTED,
    ClusterConfig,
    KindError,
    Node,
    check_supported,
    find_version,
)
from apiserver.cli.kind.kubeconfig import rename_entries
from apiserver.cli.kind.launcher import receive_lock
from apiserver.cli.kind.state import ClusterInfo, Order
from apiserver.cli.options import UpOptions
from apiserver.cli.up import RunningCluster, run_cluster
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.runtimes import build_extra_mount
from apiserver.config import ExtraMount
from apiserver.features import RELEASES
from apiserver.protocols.forwarding import open_port
from apiserver.testing.access import find_real_nodes
from apiserver.testing.local_backend import LocalBackend
from kvcluster.cli.click_flags import option, with_flags
from kvcluster.cli.signals import Lifetime, handling_signals
from kvcluster.support.files.private_dir import RECORD_VARIABLE
from kvcluster.support.process.child import open_log
from kvcluster.support.process.fast_exit import fast_exit
from kvcluster.support.process.guard import accept_stop_signals, exit_with_stdin
from kvcluster.support.terminal import echo

DEFAULTS = {
    "authorization_mode": ["Node,RBAC"],
    "service_account_issuer": ["https://kubernetes.default.svc.cluster.local"],
    "cloud": "none",
    "delays": "realistic",
}
"""The flags of `apiserver up` that have other defaults here: those of kubeadm, no load balancers, and real delays."""
UNAVAILABLE_FLAGS = (
    "nodes",
    "processes",
    "data-dir",
    "from-snapshot",
    "kubeconfig",
    "json",
    "ready-file",
    "exit-with-stdin",
    "test-api",
    "time",
)
"""The flags of `apiserver up` that kind's own flags replace, or that need another kind of cluster."""


@click.command(add_help_option=False, context_settings={"default_map": DEFAULTS})
@with_flags("options", UpOptions, without=UNAVAILABLE_FLAGS)
@option("--ignore-field", "ignored", type=click.Choice(list(UNSUPPORTED)), multiple=True)
@option("--log-level", type=click.Choice(LEVELS), default="warning")
@click.pass_context
def serve(context: click.Context, options: UpOptions, ignored: tuple[str, ...], log_level: str) -> int:
    """Runs the cluster until SIGTERM. Its flags are those for the config file, followed by the user's own options."""
    order: Order = context.obj
    config = order.config
    honored = set() if options.runtime.kind == "simulated" else {"extraMounts", "extraPortMappings"} - set(ignored)
    config = config._replace(unsupported=[field for field in config.unsupported if field not in honored])
    check_supported(config, ignored)
    for field in config.unsupported:
        echo(f" • Ignoring {field}: {UNSUPPORTED[field].reason}", file=sys.stderr)
    server = options.server._replace(has_metrics_api=False)
    if context.get_parameter_source("kubernetes_version") is ParameterSource.DEFAULT:
        server = server._replace(version=find_version(config) or server.version)  # type: ignore[arg-type]
    names = tuple(node.name for node in config.nodes)
    options = options._replace(nodes=len(names), node_names=names, json=True, server=server)
    objects.check_nodes(config)
    ports = _open_ports(config) if "extraPortMappings" in honored else []
    if "extraMounts" in honored:
        options = options._replace(node_mounts=_prepare_mounts(config))

    async def report(running: RunningCluster) -> int:
        gc.freeze()
        gc.enable()
        if order.wait_s:
            try:
                async with asyncio.timeout(order.wait_s):
                    await objects.wait_ready(running.client)
            except TimeoutError:  # no error in kind either
                echo(" • WARNING: Timed out waiting for Ready", file=sys.stderr)
        kubeconfig = rename_entries(build_kubeconfig(running.cluster.url, running.cluster.credentials), config.name)
        info = ClusterInfo(list(names), kubeconfig, RELEASES[server.version], options.runtime.kind)
        assert isinstance(running.cluster, LocalBackend)  # --processes is not available
        if (nodes := find_real_nodes(running.cluster)) is not None:
            info = info._replace(containerd_dir=str(nodes.containerd_dir or ""))
            try:
                for opened, node, port in ports:
                    await nodes.forward_port(opened, node, port)
            except ValueError as error:
                return fail(f"extraPortMappings: {error}", 2)
        echo(json.dumps(info), flush=True)
        raise await running.wait_failed()

    prepare = partial(objects.imitate_kind, config=config, options=options)
    return run_cluster(options, log_level, report, is_version_given=True, prepare=prepare)


def _open_ports(config: ClusterConfig) -> list[tuple[socket.socket, str, int]]:
    """Opens the host's side of all extraPortMappings. Returns each socket with the node and the port that it leads to."""
    ports = []
    for node in config.nodes:
        for address, host_port, container_port, protocol in node.ports:
            subject = f"extraPortMappings of {node.name}"
            if protocol == "SCTP" or ":" in address:
                raise KindError(f"{subject}: only TCP and UDP ports of IPv4 addresses can be forwarded")
            try:
                opened = open_port(address, host_port, protocol)
            except OSError as error:
                remedy = "Choose another hostPort or listenAddress"
                if isinstance(error, PermissionError):
                    remedy = (
                        f"Choose a higher hostPort, or run: sudo sysctl net.ipv4.ip_unprivileged_port_start={host_port}"
                    )
                raise KindError(
                    f"{subject}: cannot listen on {address}:{host_port}: {error.strerror}. {remedy}"
                ) from None
            if not host_port:  # There is no `docker port` that could tell the user.
                echo(f" • {address}:{opened.getsockname()[1]} leads to {node.name}:{container_port}", file=sys.stderr)
            ports.append((opened, node.name, container_port))
    return ports


def _prepare_mounts(config: ClusterConfig) -> tuple[ExtraMount, ...]:
    """Returns the extraMounts of all nodes. A missing hostPath is created as a directory, as Docker does for kind."""
    mounts = []
    for node in config.nodes:
        for host_path, container_path, read_only in node.mounts:
            try:
                if not os.path.lexists(host_path):
                    os.makedirs(host_path)
                mounts.append(build_extra_mount(host_path, container_path, read_only=read_only, node=node.name))
            except (OSError, ValueError) as error:
                raise KindError(f"extraMounts of {node.name}: {error}") from None
    return tuple(mounts)


def _main() -> int:
    message = sys.stdin.readline()
    if not message:  # the command has died before it has recorded this process
        return 1
    log_path, record_path, ((name, nodes, flags, unsupported), own_options, wait_s) = json.loads(message)
    receive_lock()
    os.environ[RECORD_VARIABLE] = record_path
    exit_with_stdin(STOP_S)  # until the command has seen that the cluster is ready
    with open_log(log_path) as log:
        os.dup2(log.fileno(), sys.stderr.fileno())
    order = Order(ClusterConfig(name, [Node(*node) for node in nodes], flags, unsupported), own_options, wait_s)
    try:
        code: int = serve.main([*flags, *own_options], standalone_mode=False, obj=order)
    except click.ClickException as error:
        return fail(f"in the config file or in {OPTIONS_VARIABLE}: {error.format_message()}", 2)
    except KindError as error:
        return fail(str(error), 2)
    return code


if __name__ == "__main__":
    accept_stop_signals()
    with fast_exit("kind"), handling_signals(Lifetime.ENDLESS, "kind"):
        sys.exit(_main())
