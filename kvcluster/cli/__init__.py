"""The `kvcluster` command: serve, up, status, down, bench.

app.py defines the commands, serving.py runs a member, clusters.py and bench.py run the others. A wrong flag gives exit code 2, a
failure 1, each with one line that says what to do. Ctrl-C and SIGTERM end every command within two seconds.

`serve` does not go through typer: the imports of the other commands (typer, rich, cluster) would double the time until a member
answers.
"""

from __future__ import annotations

import gc
import sys

from kvcluster.process.fast_exit import fast_exit


def main() -> None:
    """Entry point of the console script."""
    with fast_exit():
        run(sys.argv[1:])


def run(arguments: list[str]) -> None:
    """Runs a command in this process, which it ends with SystemExit."""
    if arguments[:1] == ["serve"]:
        gc.disable()  # imported modules stay in memory; scanning them repeatedly would take a tenth of the start-up time
        from kvcluster.cli.serving import main_serve

        sys.exit(main_serve(arguments[1:]))
    from kvcluster.cli.app import app

    app(arguments)
