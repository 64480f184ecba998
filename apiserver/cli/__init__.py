"""The `apiserver` command-line interface.

    up, status, down                        run a whole cluster
    run                                     run a command, such as a test suite, with a cluster of its own
    watch, why, history, top, dashboard     observe a running cluster
    kill, pause, start                      inject faults into components, and recover them
    try                                     validate manifests against a new cluster
    explore                                 find bugs in an operator by injecting faults
    serve, scheduler, controllers, nodes    run a single component
    envtest, kind                           write replacements for the binaries of envtest, and for kind
    image, kubeconfig                       manage container images; issue a kubeconfig for a user

Further modules:

    addresses           the addresses of a running cluster, as `apiserver up --json` prints them
    background          the state directory of a background cluster, and the start of its process
    client_load         runs `apiserver load`
    clients             runs the scheduler, the controllers or nodes as clients of the API server that a kubeconfig points to
    clusters            connects a command to the cluster that it means (lookup.py), and checks that the control plane responds
    default_kubeconfig  chooses the file in ./.kvcluster to which `up` and `serve` write their kubeconfig, unless the user has
                        named one
    detached            `apiserver up --detach` starts a background cluster, and `apiserver status` shows any running cluster
    exit_codes          the exit codes that `apiserver try` and `apiserver explore` share
    images              `apiserver image`: builds, loads, runs and lists container images for the nodes of `up --runtime cri`
    lookup              finds the clusters that a command could mean
    manifest_check      `apiserver try`: validates manifests by applying them to a new cluster, and prints the findings
    options             the flags of `apiserver up`, some of which `nodes` and `scheduler` share, and those that select a
                        cluster
    overview            prints an overview of a cluster, for `apiserver up` and `apiserver status`
    paused_server       detects whether a local server is paused, as after Ctrl-Z or SIGSTOP
    running             runs a CLI command: sets up logging, prints one-line errors, and cancels on a signal
    running_clusters    `apiserver dashboard`, `why`, `history`, `kill`, `pause` and `start`: commands for a running cluster
    scheduling          `apiserver scheduler` and `apiserver scheduler simulate`
    script_directory    the last step of `apiserver envtest` and `apiserver kind`, which both print a directory of shell scripts
    simulate/           `apiserver scheduler simulate`: shows where the scheduler would place pods, without a cluster
    targets             decides which cluster a command means, and words the messages that name a cluster
    user_kubeconfig     `apiserver kubeconfig`: issues a kubeconfig with a client certificate from the CA in a server's
                        --cert-dir
    watching            `apiserver watch`: streams a cluster's activity, one line for each change

app.py defines the commands and their flags, and help_sections.py groups them for --help. Each command imports its
implementation lazily. An invalid flag gives exit code 2 and a failure gives 1, each with a one-line error message.
The `lifetime` of a command decides its exit code after a signal (kvcluster/cli/signals.py).

`serve` bypasses click: it takes kube-apiserver's flags in Go's notation (serve/flags.py), and must start fast.
"""

# ruff: noqa: PLC0415 - each command loads only its own modules, after the GC is tuned for imports

from __future__ import annotations

import gc
import sys
from collections.abc import Sequence

from kvcluster.support.process.fast_exit import fast_exit

GC_THRESHOLD = 20_000
"""Garbage collector threshold, in allocations.

With Python's default of 2,000, the collector would often search the objects of the imports, which all stay in memory.
"""


def main() -> None:
    """Runs the command line. This is the entry point of the console script."""
    gc.set_threshold(GC_THRESHOLD)
    with fast_exit("apiserver"):
        if sys.argv[1:2] == ["serve"]:
            gc.disable()  # until the server has started; what it loads stays in memory
            from apiserver.cli.serve.command import main_serve
            from kvcluster.cli.signals import Lifetime, handling_signals

            with handling_signals(Lifetime.ENDLESS, "apiserver"):
                sys.exit(main_serve(sys.argv[2:]))
        from apiserver.cli.app import app

        app()
