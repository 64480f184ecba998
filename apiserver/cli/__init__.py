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
