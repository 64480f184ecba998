"""The flags of `apiserver up`, some of which `nodes` and `scheduler` share, and those that select a cluster.

The flags of the API server are in apiserver/config.py.
"""

from pathlib import Path
from typing import Annotated, NamedTuple

import click

from apiserver.cli.serve.flags import CONTROLLERS
from apiserver.config import ApiServerConfig, Cloud, ExtraMount, Runtime
from kvcluster.support.configuration.settings import Flag
lazy from apiserver.cluster.runtimes import runtime_name

RUNTIMES = (
    "How pods run: simulated (they only have a status), process (as binaries that are installed on the host), or cri (as "
    "containers of real images, with containerd). Such pods run with your permissions, so `up` then turns on "
    "--authorization-mode RBAC. "
    "Device plugins on real nodes are experimental."
)


class RuntimeOptions(NamedTuple):
    """How the pods of a cluster run."""

    kind: Annotated[Runtime, Flag(RUNTIMES, name="runtime")] = "simulated"
    socket: Annotated[
        Path | None,
        Flag(
            "With --runtime cri: unix socket of a running container runtime. Default: start containerd.",
            name="runtime-socket",
        ),
    ] = None
    extra_mounts: Annotated[
        tuple[str, ...],
        Flag(
            "File or directory of the host that the hostPath volumes of real nodes can use, at NODE_PATH or at the same "
            "path; ro: read-only. All other paths are the node's own. Can be repeated.",
            name="extra-mount",
            metavar="HOST_PATH[:NODE_PATH][:ro]",
        ),
    ] = ()
    allow_host_namespaces: Annotated[
        bool, Flag("With --runtime cri: start pods with hostPID or hostIPC, which can reach your processes and files.")
    ] = False

    @property
    def name(self) -> str:
        """The internal runtime name (see apiserver.cluster.runtimes). Raises click.BadParameter."""
        if self.socket is not None and self.kind != "cri":
            raise click.BadParameter("--runtime-socket is for --runtime cri")
        return runtime_name(self.kind, self.socket)


class SchedulerOptions(NamedTuple):
    """The scheduler's settings."""

    plugins: Annotated[
        tuple[str, ...],
        Flag("Scheduler plugin to add. Can be repeated.", name="scheduler-plugin", metavar="MODULE:CLASS[=WEIGHT]"),
    ] = ()
    file: Annotated[Path | None, Flag("KubeSchedulerConfiguration file.", name="scheduler-config")] = None


class ClusterFlags(NamedTuple):
    """The flags with which each command for a running cluster selects that cluster (lookup.py)."""

    state_dir: Annotated[Path | None, Flag("State directory of the cluster, as given to `up --detach`.")] = None
    kubeconfig: Annotated[
        Path | None,
        Flag(
            "Kubeconfig file of the cluster. Default: the cluster of an enclosing `run`; else that of KUBECONFIG, if "
            "`apiserver` has written it; else the only one in the default state directory or in ./.kvcluster."
        ),
    ] = None


class UpOptions(NamedTuple):
    """The options of `apiserver up`."""

    nodes: Annotated[
        int | None, Flag("Number of nodes. Default: 3, or none with --from-snapshot.", min=0, max=5000)
    ] = None
    devices: Annotated[
        tuple[str, ...],
        Flag(
            "Devices of every simulated node: a preset such as h100, tpu or sriov (docs/gpus.md), or a file with "
            "ResourceSlices. Can be repeated.",
            metavar="PRESET|FILE",
        ),
    ] = ()
    runtime: RuntimeOptions = RuntimeOptions()
    assume_success: Annotated[
        bool,
        Flag(
            "Let a simulated pod that runs to completion, such as that of a Job or of `helm test`, succeed if its exit code "
            "is unknown. Default: such a pod fails."
        ),
    ] = False
    members: Annotated[int, Flag("Number of members of the etcd-compatible store: 1 or 3.", alias="replicas")] = 1
    processes: Annotated[bool, Flag("Run each component in its own process.")] = False
    data_dir: Annotated[
        Path | None,
        Flag("Directory to keep the data in, for the next `up`; implies --processes. Default: in memory only."),
    ] = None
    from_snapshot: Annotated[
        Path | None,
        Flag(
            "Restore this etcd snapshot, which may be from a real cluster. Without --nodes, neither scheduler nor controllers "
            "run, so that nothing changes while you inspect it.",
            metavar="FILE",
        ),
    ] = None
    kubeconfig: Annotated[
        Path | None,
        Flag(
            "File to write the kubeconfig to. Default: .kvcluster/kubeconfig, or .kvcluster/kubeconfig-2 if another "
            "cluster uses it; with --json or `run`, a temporary file, which --detach puts into the state directory."
        ),
    ] = None
    manifests: Annotated[
        tuple[Path, ...],
        Flag(
            'File or directory with manifests, or kustomization, to apply at the start; "-": standard input. Can be repeated.',
            name="apply",
        ),
    ] = ()
    port: Annotated[
        int | None,
        Flag(
            "Port of the API server. Default: 6443, or any free port if that is in use, and with --json or `run`.",
            min=0,
            max=65535,
        ),
    ] = None
    store_port: Annotated[
        int | None,
        Flag(
            "Also serve the store on this TCP port; 0 means any free port. Default: a unix socket only.",
            min=0,
            max=65535,
        ),
    ] = None
    scheduler: SchedulerOptions = SchedulerOptions()
    controllers: Annotated[
        tuple[str, ...],
        Flag(
            'Controllers to run, separated by commas: "*" is all of them, "-NAME" disables one, "" is none.',
            CONTROLLERS,
        ),
    ] = ("*",)
    cloud: Annotated[
        Cloud,
        Flag(
            "Cloud provider for Services of type LoadBalancer on simulated nodes: simulated, or none. Real nodes use "
            "the local cloud provider."
        ),
    ] = "simulated"
    time: Annotated[str, Flag("Clock mode: real, manual (only a test advances it), or auto (waits are skipped).")] = (
        "real"
    )
    seed: Annotated[
        int | None, Flag("Random seed: gives the same UIDs, names, addresses and placements in every run.")
    ] = None
    test_api: Annotated[
        bool, Flag("Serve the test API: inject faults, advance the clock and reset the cluster over HTTP.")
    ] = False
    json: Annotated[bool, Flag("Print only one line when the nodes are Ready: the addresses, as JSON.")] = False
    ready_file: Annotated[
        Path | None, Flag("File to write the addresses to, as JSON. It exists while the cluster is usable.")
    ] = None
    exits_with_stdin: Annotated[
        bool,
        Flag(
            "Exit when standard input is closed, as happens when the parent process exits.",
            name="exit-with-stdin",
        ),
    ] = False
    server: ApiServerConfig = ApiServerConfig()
    node_names: tuple[str, ...] = ()
    """The names of the nodes of a single-process cluster, if they are not node-0, node-1, and so on."""
    node_mounts: tuple[ExtraMount, ...] = ()
    """The extra mounts of single nodes of a single-process cluster, besides those that all nodes have."""
    detached_in: Path | None = None
    """The state directory, if this is the process that `up --detach` has started."""

    @property
    def prints_json(self) -> bool:
        """Whether stdout has only the line with the addresses. Unlike --json, this changes no default."""
        return self.json or self.detached_in is not None

    @property
    def has_processes(self) -> bool:
        """Whether each component runs in its own process."""
        return self.processes or self.data_dir is not None

    @property
    def node_count(self) -> int:
        """The number of nodes to start."""
        return (0 if self.from_snapshot else 3) if self.nodes is None else self.nodes

    @property
    def has_system_pods(self) -> bool:
        """Whether the control plane gets mirror pods, which would skew pod counts in tests and alter snapshot data."""
        return bool(self.node_count) and self.from_snapshot is None and self.time == "real" and not self.test_api

    @property
    def is_api_server_only(self) -> bool:
        """Whether only the store and the API server run, so that the data of a snapshot does not change by itself."""
        return self.from_snapshot is not None and not self.node_count
