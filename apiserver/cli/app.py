"""The commands and flags of `apiserver`."""

# ruff: noqa: PLC0415 - --help loads no command, and each command loads only its own modules

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Literal

import typer

from apiserver.cli import images
from apiserver.cli.options import RuntimeOptions, SchedulerOptions, UpOptions
from apiserver.cli.serve_command import main_serve
from apiserver.cli.serve_flags import ComponentOptions
from apiserver.config import KUBERNETES_VERSION, PATIENCE_S
from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from kvcluster.cli.typer_flags import add_version_flag, reject_blank, with_flags
from kvcluster.configuration.settings import arguments_of, split_list

app = typer.Typer(
    no_args_is_help=True,
    add_completion=False,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    help="Run a Kubernetes control plane in Python: a whole cluster (up), or a single component. For development and tests.",
)


add_version_flag(app, lambda: f"Kubernetes {KUBERNETES_VERSION}")


Kubeconfig = Annotated[Path, typer.Option("--kubeconfig", help="Kubeconfig file of the API server to connect to.")]
FeatureGates = Annotated[
    str, typer.Option(help="Feature gates to set, separated by commas. Use the same ones as for the API server.")
]
LeaderElect = Annotated[
    bool, typer.Option("--leader-elect", help="Elect a leader, so that only one of several instances works at a time.")
]
RunningCluster = Annotated[
    Path | None,
    typer.Option(
        "--kubeconfig",
        help="Kubeconfig file of the cluster. Default: the cluster of `up --detach`, else that of `up` in this directory.",
    ),
]
NamespaceOfObject = Annotated[
    str | None,
    typer.Option("--namespace", "-n", help='Only this namespace. Default: all; for a named object, "default".'),
]
StateDir = Annotated[
    Path | None,
    typer.Option(help="Directory of a cluster in the background. Default: $XDG_STATE_HOME/kvcluster/apiserver."),
]
Devices = Annotated[
    list[str],
    typer.Option(
        metavar="PRESET|FILE",
        parser=reject_blank,
        help="Devices of every simulated node, as for `up`. Can be repeated.",
    ),
]
Output = Annotated[Literal["text", "json", "junit"], typer.Option("--output", "-o", help="Format of the result.")]
Controllers = Annotated[
    str,
    typer.Option(
        "--controllers",
        help='Built-in controllers to run, separated by commas: "*" is all of them, "-NAME" disables one.',
    ),
]
LogLevel = Annotated[str, typer.Option(help="Least severe messages to log: debug, info, warning or error.")]

ControlSocket = Annotated[
    Path | None,
    typer.Option(
        help="Unix socket over which `apiserver up --processes` forwards `apiserver kill`, `pause` and `start`."
    ),
]


@app.command()
@with_flags
def up(
    context: typer.Context,
    options: UpOptions,
    detach: Annotated[
        bool, typer.Option("--detach", help="Run in the background: return when the nodes are Ready.")
    ] = False,
    state_dir: StateDir = None,
    log_level: LogLevel = "warning",
) -> None:
    """Start a whole cluster and keep it running until Ctrl-C, or in the background until `apiserver down`."""
    if detach:
        for flag, needs_stdin in (
            ("--exit-with-stdin", options.exits_with_stdin),
            ("--apply -", Path("-") in options.manifests),
        ):
            if needs_stdin:
                raise typer.BadParameter(f"{flag}: a cluster in the background has no standard input")
        from apiserver.cli.detached import run_detached

        arguments = [argument for argument in sys.argv[2:] if argument != "--detach"]
        code = run_detached(state_dir, arguments, as_json=options.json, is_persistent=options.data_dir is not None)
    else:
        from apiserver.cli.up import run_up

        source = context.get_parameter_source("kubernetes_version")
        code = run_up(options, log_level, is_version_given=source is not None and source.name != "DEFAULT")
    raise typer.Exit(code)


@app.command()
def status(
    state_dir: StateDir = None,
    json: Annotated[
        bool, typer.Option("--json", help="Print the addresses, and whether the cluster is ready, as JSON.")
    ] = False,
) -> None:
    """Show the cluster that `up --detach` started. Exit code 1 if a node or the control plane is not ready."""
    from apiserver.cli.detached import run_status

    raise typer.Exit(run_status(state_dir, as_json=json))


@app.command()
def watch(
    object: Annotated[
        str,
        typer.Argument(
            metavar="[OBJECT]", help="Only one object and its dependents (deployment/web), or one resource (pods)."
        ),
    ] = "",
    namespace: NamespaceOfObject = None,
    actor: Annotated[str, typer.Option(help="Only changes by this client or user, such as scheduler.")] = "",
    kubeconfig: RunningCluster = None,
) -> None:
    """Stream the cluster's activity: one line for each change, with its author."""
    from apiserver.cli.watching import Filter, run_watch

    raise typer.Exit(run_watch(kubeconfig, Filter(object, namespace, actor)))


@app.command()
def dashboard(
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Only the objects in this namespace. Default: all.")
    ] = None,
    kubeconfig: RunningCluster = None,
) -> None:
    """Serve the dashboard for a cluster and print its URL. The dashboard has the permissions of the kubeconfig."""
    from apiserver.cli.running_clusters import run_dashboard

    raise typer.Exit(run_dashboard(kubeconfig, namespace))


@app.command()
def why(
    object: Annotated[
        str, typer.Argument(metavar="[OBJECT]", help="Such as deployment/web. Default: all that are not ready.")
    ] = "",
    namespace: NamespaceOfObject = None,
    kubeconfig: RunningCluster = None,
) -> None:
    """Explain why objects are not ready, one line each. Exit code 1 if any is not ready, 3 if that is unknown."""
    from apiserver.cli.running_clusters import run_why

    raise typer.Exit(run_why(kubeconfig, object, namespace))


@app.command()
def top(
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Only the pods in this namespace. Default: all.")
    ] = None,
    kubeconfig: RunningCluster = None,
) -> None:
    """Show unready objects with their reasons, then members, nodes and pods. Problems are listed first."""
    from apiserver.cli.top import run_top

    raise typer.Exit(run_top(kubeconfig, namespace))


@app.command()
def history(
    object: Annotated[str, typer.Argument(metavar="OBJECT", help="Such as deployment/web.")],
    namespace: Annotated[str, typer.Option("--namespace", "-n", help="Namespace of the object.")] = "default",
    kubeconfig: RunningCluster = None,
) -> None:
    """Show who changed which field of an object, and when.

    A cluster started by `up` reports every change in the last few minutes. Other clusters report the last manager of each
    field.
    """
    from apiserver.cli.running_clusters import run_history

    raise typer.Exit(run_history(kubeconfig, object, namespace))


@app.command()
def down(state_dir: StateDir = None) -> None:
    """Stop the cluster that `up --detach` started. Data in memory is lost."""
    from apiserver.cli.background import run_down

    raise typer.Exit(run_down(state_dir))


@app.command(name="try")
def try_(
    manifests: Annotated[
        list[Path],
        typer.Argument(
            metavar="PATH...",
            parser=reject_blank,
            help='Files or directories with manifests, or kustomizations; "-": standard input.',
        ),
    ],
    nodes: Annotated[int, typer.Option(min=1, max=5000, help="Number of simulated nodes.")] = 3,
    devices: Devices = [],  # noqa: B006
    service: Annotated[
        list[str],
        typer.Option(
            metavar="NAMESPACE/NAME=URL", help="Address of the server behind a Service, for webhooks. Can be repeated."
        ),
    ] = [],  # noqa: B006
    output: Output = "text",
    summary: Annotated[
        Path | None,
        typer.Option(envvar="GITHUB_STEP_SUMMARY", help="File to append the result to, in Markdown."),
    ] = None,
    kubernetes_version: Annotated[
        KubernetesVersion, typer.Option(help="Kubernetes version to check the manifests against.")
    ] = DEFAULT_VERSION,
    strict: Annotated[
        bool, typer.Option("--strict", help="Exit with code 1 for warnings, and 3 for unknown readiness.")
    ] = False,
) -> None:
    """Validate manifests by applying them to a new cluster.

    Prints rejected objects, warnings, and objects that never become ready. Exit code 1 if the manifests have
    errors, 2 if the check could not run.
    """
    from apiserver.cli.manifest_check import run_try

    raise typer.Exit(run_try(manifests, nodes, devices, service, output, summary, kubernetes_version, is_strict=strict))


@app.command(context_settings={"allow_interspersed_args": False})
def explore(
    operator: Annotated[
        list[str],
        typer.Argument(
            metavar="-- COMMAND...",
            help="The operator. KUBECONFIG names its credentials; {kubeconfig} becomes that path, and {port} a free port.",
        ),
    ],
    steps: Annotated[Path, typer.Option(metavar="FILE", help="The scenario: a YAML list of steps.")],
    setup: Annotated[
        list[Path],
        typer.Option(
            metavar="PATH",
            parser=reject_blank,
            help="Manifests that exist before each run, such as CRDs. Can be repeated.",
        ),
    ] = [],  # noqa: B006
    env: Annotated[
        list[str],
        typer.Option(
            metavar="NAME=VALUE", help="Variable for the operator, with the same placeholders. Can be repeated."
        ),
    ] = [],  # noqa: B006
    faults: Annotated[
        str, typer.Option(metavar="KINDS", help="Kinds of faults, separated by commas, such as kill,500. Default: all.")
    ] = "",
    mask: Annotated[
        list[str],
        typer.Option(metavar="KIND/NAME[:FIELD]", help="Objects or fields that are not compared. Can be repeated."),
    ] = [],  # noqa: B006
    only: Annotated[list[str], typer.Option(metavar="ID", help="Replay only this run. Can be repeated.")] = [],  # noqa: B006
    jobs: Annotated[int, typer.Option("--jobs", "-j", min=1, help="Number of runs in parallel.")] = 1,
    patience: Annotated[
        float, typer.Option(metavar="SECONDS", help="How long the operator may take to recover from a fault.")
    ] = PATIENCE_S,
    rbac: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write minimal RBAC roles that allow all the operator's requests."),
    ] = None,
    output: Output = "text",
    nodes: Annotated[int, typer.Option(min=0, max=5000, help="Number of simulated nodes.")] = 1,
    controllers: Controllers = "*",
    kubernetes_version: Annotated[
        KubernetesVersion, typer.Option(help="Kubernetes version to serve.")
    ] = DEFAULT_VERSION,
) -> None:
    """Find bugs in an operator: run a scenario repeatedly, with a fault at each of its writes.

    Exit code 1 if there are alarms, 2 if the exploration could not run.
    """
    from apiserver.cli.explore.command import run_explore

    code = run_explore(
        steps, setup, nodes=nodes, controllers=controllers, version=kubernetes_version, env=env, output=output, rbac=rbac,
        operator=operator, faults=split_list(faults) or None, masks=mask, only=only, jobs=jobs, patience=patience,
    )  # fmt: skip
    raise typer.Exit(code)


ComponentNames = Annotated[
    list[str],
    typer.Argument(metavar="NAME", help="A node, scheduler, controllers, or a store member such as m0 or leader."),
]


@app.command()
def kill(names: ComponentNames, kubeconfig: RunningCluster = None) -> None:
    """Kill components of a running cluster. They stay down until `apiserver start`."""
    from apiserver.cli.running_clusters import run_component_action

    raise typer.Exit(run_component_action("kill", names, kubeconfig))


@app.command()
def pause(names: ComponentNames, kubeconfig: RunningCluster = None) -> None:
    """Pause components of a running cluster. They do not respond until `apiserver start`."""
    from apiserver.cli.running_clusters import run_component_action

    raise typer.Exit(run_component_action("pause", names, kubeconfig))


@app.command()
def start(names: ComponentNames, kubeconfig: RunningCluster = None) -> None:
    """Restart killed components, and resume paused ones."""
    from apiserver.cli.running_clusters import run_component_action

    raise typer.Exit(run_component_action("start", names, kubeconfig))


@app.command(add_help_option=False, context_settings={"allow_extra_args": True, "ignore_unknown_options": True})
def serve(context: typer.Context) -> None:
    """Run only the API server, on an existing etcd or kvcluster store. It takes kube-apiserver's flags."""
    raise typer.Exit(main_serve(context.args))


@app.command(context_settings={"allow_extra_args": True, "ignore_unknown_options": True})
@with_flags
def envtest(
    context: typer.Context,
    components: ComponentOptions,
    kubernetes_version: Annotated[
        KubernetesVersion, typer.Option(help="Kubernetes version whose API and behaviour are served.")
    ] = DEFAULT_VERSION,
    bin_dir: Annotated[
        Path | None,
        typer.Option(help="Directory to create the new one in. Default: $XDG_CACHE_HOME/kvcluster/envtest."),
    ] = None,
) -> None:
    """Write etcd, kube-apiserver and kubectl for envtest, and print their directory.

    Use it as in: export KUBEBUILDER_ASSETS=$(apiserver envtest). All other flags of `apiserver serve` can be given too.
    """
    from apiserver.cli.envtest.assets import run_envtest

    if context.args and not context.args[0].startswith("-"):  # setup-envtest has the arguments `use VERSION`
        context.fail(f"Got unexpected argument {context.args[0]!r}. Choose a version as in --kubernetes-version 1.34.")
    flags = [f"--kubernetes-version={kubernetes_version}", *arguments_of(components), *context.args]
    raise typer.Exit(run_envtest(flags, bin_dir))


scheduler_app = typer.Typer(rich_markup_mode=None)
app.add_typer(scheduler_app, name="scheduler")
app.add_typer(images.app, name="image")


@scheduler_app.callback(invoke_without_command=True)
@with_flags
def scheduler(
    context: typer.Context,
    kubeconfig: Annotated[
        Path | None, typer.Option("--kubeconfig", help="Kubeconfig file of the API server to connect to.")
    ] = None,
    options: SchedulerOptions = SchedulerOptions(),
    leader_elect: LeaderElect = False,
    feature_gates: FeatureGates = "",
    log_level: LogLevel = "warning",
) -> None:
    """Run only the scheduler, for an existing API server; or `simulate` it."""
    if context.invoked_subcommand is not None:
        return
    if kubeconfig is None:
        raise typer.BadParameter("Missing option '--kubeconfig'.")
    from apiserver.cli.scheduling import run_scheduler

    raise typer.Exit(
        run_scheduler(kubeconfig, options, log_level, leader_elect=leader_elect, feature_gates=feature_gates)
    )


@scheduler_app.command()
@with_flags
def simulate(
    nodes: Annotated[
        list[Path],
        typer.Option(
            metavar="PATH",
            parser=reject_blank,
            help="YAML file with nodes, as `kubectl get nodes -o yaml` prints them. Can be repeated.",
        ),
    ],
    pods: Annotated[
        list[Path],
        typer.Option(
            metavar="PATH",
            parser=reject_blank,
            help="YAML file with pods or workloads, such as Deployments and Jobs. Can be repeated. "
            "Default: those in the --nodes files.",
        ),
    ] = [],  # noqa: B006
    reschedule: Annotated[
        bool, typer.Option("--reschedule", help="Also place pods that already have a node, except those of DaemonSets.")
    ] = False,
    scores: Annotated[
        bool, typer.Option("--scores", help="Print the score that each plugin gives to the best nodes.")
    ] = False,
    options: SchedulerOptions = SchedulerOptions(),
) -> None:
    """Show where the scheduler would place pods, and why, without a cluster. Exit code 1 if a pod is unschedulable."""
    from apiserver.cli.scheduling import run_simulate

    raise typer.Exit(run_simulate(nodes, pods, options, reschedule=reschedule, with_scores=scores))


@app.command()
def controllers(
    kubeconfig: Kubeconfig,
    only: Controllers = "*",
    cloud: Annotated[
        str, typer.Option(help="Cloud provider for Services of type LoadBalancer: simulated, or none.")
    ] = "none",
    cluster_signing_cert_file: Annotated[
        Path | None,
        typer.Option(help="CA certificate for signing certificate requests. Default: requests are not signed."),
    ] = None,
    cluster_signing_key_file: Annotated[Path | None, typer.Option(help="Private key of that CA.")] = None,
    service_account_private_key_file: Annotated[
        Path | None,
        typer.Option(help="Key for signing service account tokens in Secrets. Default: no tokens are issued."),
    ] = None,
    leader_elect: LeaderElect = False,
    feature_gates: FeatureGates = "",
    log_level: LogLevel = "warning",
) -> None:
    """Run only the controllers, for an existing API server."""
    from apiserver.cli.controllers import SigningFiles, run_controllers

    files = SigningFiles(cluster_signing_cert_file, cluster_signing_key_file, service_account_private_key_file)
    raise typer.Exit(
        run_controllers(
            kubeconfig, only, cloud, files, log_level, leader_elect=leader_elect, feature_gates=feature_gates
        )
    )


@app.command()
@with_flags
def nodes(
    kubeconfig: Kubeconfig,
    count: Annotated[int, typer.Option(min=1, max=5000, help="Number of nodes.")] = 3,
    first: Annotated[
        int | None,
        typer.Option(
            min=0,
            help="Number of the first node: 7 for node-7. Takes the nodes over if another process runs them. Default: the lowest "
            "free numbers.",
        ),
    ] = None,
    runtime: RuntimeOptions = RuntimeOptions(),
    host: Annotated[
        str | None,
        typer.Option(
            help="Host address at which the API server reaches the kubelets of real nodes over HTTPS. Default: 127.0.0.1."
        ),
    ] = None,
    rules: Annotated[
        Path | None, typer.Option(help="File with behavior rules for simulated pods, such as examples/slow_pods.yaml.")
    ] = None,
    devices: Devices = [],  # noqa: B006
    control_socket: ControlSocket = None,
    feature_gates: FeatureGates = "",
    log_level: LogLevel = "warning",
) -> None:
    """Run only nodes, for an existing API server."""
    from apiserver.cli.nodes import run_nodes

    raise typer.Exit(
        run_nodes(
            kubeconfig,
            count,
            first,
            runtime.name,
            host,
            rules,
            devices,
            control_socket,
            log_level,
            feature_gates=feature_gates,
        )
    )


@app.command(name="kubeconfig")
def create_kubeconfig(
    server: Annotated[str, typer.Option(help="URL of the API server: https://HOST:PORT.")],
    cert_dir: Annotated[Path, typer.Option(help="The --cert-dir of the API server.")],
    user: Annotated[str, typer.Option(help="Name of the user.")],
    group: Annotated[list[str], typer.Option(help="Group that the user belongs to. Can be repeated.")] = [],  # noqa: B006
    out: Annotated[Path | None, typer.Option(help="File to write. Default: print to the terminal.")] = None,
) -> None:
    """Create a kubeconfig with a client certificate for a user."""
    from apiserver.cli.user_kubeconfig import run_kubeconfig

    raise typer.Exit(run_kubeconfig(server, cert_dir, user, group, out))
