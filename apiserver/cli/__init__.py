"""The `apiserver` command.

    up, status, down                        run a whole cluster
    watch, history, top                     show what happens in it
    kill, pause, start                      break and mend its parts
    try                                     applies manifests to a new cluster, and names their mistakes
    serve, scheduler, controllers, nodes    run one part
    image, kubeconfig                       images for nodes; a kubeconfig for a user

app.py defines the commands and their flags. Each command imports the module that implements it when it runs, so that it loads
only what it needs. An invalid flag ends with exit code 2, a failure with 1, each with one line that says what is wrong. Ctrl-C
and SIGTERM end a command with exit code 0.
"""

from __future__ import annotations

import gc

from kvcluster.process.fast_exit import fast_exit

COLLECT_AFTER = 20_000
"""New objects between two garbage collections. With Python's 700 they take a tenth of the time of a start."""


def main() -> None:
    """Entry point of the console script."""
    gc.set_threshold(COLLECT_AFTER)
    with fast_exit():
        from apiserver.cli.app import app

        app()
