"""Prints an overview of a cluster, for `apiserver up` and `apiserver status`."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Any

from rich.box import SIMPLE_HEAD
from rich.table import Table

from apiserver.cli.addresses import Addresses
from apiserver.client import Client, is_mirror, is_ready
from apiserver.diagnosis.health import fetch_health
from apiserver.objects.kinds.core.pod_row import pod_status
from kvcluster.support.shell import format_command, format_export
from kvcluster.support.terminal import echo, new_console


def new_table(title: str, *columns: str) -> Table:
    table = Table(title=title, title_justify="left", title_style="bold", box=SIMPLE_HEAD, pad_edge=False)
    for column in columns:
        table.add_column(column, no_wrap=True)
    return table


def draw_bar(used: int, capacity: int, width: int = 20) -> str:
    """Renders utilization as a bar and a percentage."""
    share = used / capacity if capacity else 0.0
    full = min(round(share * width), width)
    return f"{'█' * full}{'·' * (width - full)} {share:4.0%}"


def _members_table(members: list[dict[str, Any]], store_urls: list[str]) -> Table:
    """Renders the members of GET /kvcluster/members, which are in the same order as `store_urls`."""
    table = new_table("Members of the store", "NAME", "ID", "ROLE", "REVISION", "ENDPOINT")
    table.columns[-1].no_wrap, table.columns[-1].overflow = False, "fold"  # wrap long socket paths
    for member, url in zip(members, store_urls, strict=False):
        endpoint = url.replace(f"unix://{Path.cwd()}/", "unix://")
        table.add_row(member["name"], member["id"], member["role"], str(member["revision"] or ""), endpoint)
    return table


def _nodes_table(nodes: list[dict[str, Any]], pods: list[dict[str, Any]]) -> Table:
    table = new_table("Nodes", "NAME", "STATUS", "CPU", "MEMORY", "PODS")
    for node in nodes:
        name = node["metadata"]["name"]
        capacity = (node.get("status") or {}).get("capacity") or {}  # empty until a kubelet reports
        pod_count = sum(1 for pod in pods if pod["spec"].get("nodeName") == name)
        ready = "Ready" if is_ready(node) else "NotReady"
        table.add_row(name, ready, str(capacity.get("cpu", "")), str(capacity.get("memory", "")), str(pod_count))
    return table


def _pods_table(pods: list[dict[str, Any]]) -> Table:
    table = new_table("Pods", "NAMESPACE", "NAME", "STATUS", "IP", "NODE")
    for pod in pods:
        metadata, address = pod["metadata"], (pod.get("status") or {}).get("podIP", "")
        node_name = pod["spec"].get("nodeName", "")
        table.add_row(metadata["namespace"], metadata["name"], pod_status(pod), address, node_name)
    return table


def _is_real(node: dict[str, Any]) -> bool:
    node_info = (node.get("status") or {}).get("nodeInfo") or {}
    runtime = node_info.get("containerRuntimeVersion", "")
    return bool(runtime) and not runtime.startswith("simulated:")


def _print_usage(addresses: Addresses) -> None:
    """Prints commands for another terminal. They are meant for copying, so they have no wrapping or colors."""
    commands = []
    directory = Path(sys.executable).parent
    is_environment = sys.prefix != sys.base_prefix or Path(sys.prefix, "conda-meta").is_dir()
    if is_environment and (directory / "kubectl").exists():
        commands.append(format_export("PATH", directory) + ':"$PATH"')
    elif not shutil.which("kubectl"):
        echo("To install kubectl, see https://kubernetes.io/docs/tasks/tools/")
    commands.append(format_export("KUBECONFIG", addresses.kubeconfig))
    commands.append("kubectl get pods -o wide")
    if addresses.test_url:
        commands.append(format_command("curl", "-X", "POST", f"{addresses.test_url}/reset"))
    # etcdctl rejects a flag whose variable is set, as it is after `kvcluster env`.
    variables = [f"ETCDCTL_ENDPOINTS={','.join(addresses.store_urls)}"]
    tls = addresses.store_tls
    if tls.cert_file:
        variables += [f"ETCDCTL_CACERT={tls.ca_file}", f"ETCDCTL_CERT={tls.cert_file}", f"ETCDCTL_KEY={tls.key_file}"]
    commands.append(format_command("env", *variables, "etcdctl", "get", "/registry/", "--prefix", "--keys-only"))

    echo("To use it from another terminal:")
    for command in commands:
        echo(f"  {command}", flush=True)


async def show_overview(client: Client, addresses: Addresses | None) -> None:
    """Prints the members and problems of the store, the nodes and pods, and how to use the cluster.

    `addresses` is None for a cluster of which only the kubeconfig is known.
    """
    health = await fetch_health(client)
    console = new_console()
    if members := health.store.get("members"):
        console.print(_members_table(members, addresses.store_urls if addresses else [""] * len(members)))
    for problem in health.problems:
        echo(problem, flush=True)
    nodes, _ = await client.list_all("nodes")
    pods = [pod for pod in (await client.list_all("pods"))[0] if not is_mirror(pod)]
    console.print(_nodes_table(nodes, pods))
    if pods:
        console.print(_pods_table(pods))
    if addresses is None:
        return
    if addresses.url.startswith("https:") and any(map(_is_real, nodes)):
        echo(
            "Pods run processes with your permissions, so clients need the kubeconfig's certificate (HTTPS and RBAC).\n"
        )
    if addresses.dashboard_url:
        echo(f"To see the cluster, open {addresses.dashboard_url}")
    _print_usage(addresses)
