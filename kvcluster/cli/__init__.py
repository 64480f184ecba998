"""The `kvcluster` command line: serve, up, run, status, down, snapshot, bench and the fault injection commands.

app.py defines the commands, serving.py runs a member, and clusters.py, snapshots.py and bench.py implement the rest.
bench_group.py loads bench.py only for `kvcluster bench`. help_sections.py groups the commands and their flags for --help.
A usage error exits with code 2 and a failure with code 1, each with one line that says what to do. A signal stops
most commands within two seconds, but `serve` first waits for its open calls after SIGTERM. signals.py has the exit codes.

`serve` bypasses click, because the imports of the other commands (click, rich, cluster) would double a member's
start-up time. `up` imports the server once, and forks its members (support/process/spares.py).
Both begin with member_libraries.py, which leaves out the unused modules of two libraries.

Upstream: server/etcdmain and etcdutl.
"""

from __future__ import annotations

import gc
import sys

from kvcluster.support.process.fast_exit import fast_exit

SPARES = 6
"""`up` forks before it reads its flags, so it prepares for the largest cluster: five members and the proxy."""
MEMBER_MODULES = ("kvcluster.cli.member_libraries", "kvcluster.cli.serving", "kvcluster.server.data_dir", "uvloop")


def main() -> None:
    """Entry point of the console script."""
    with fast_exit():
        arguments = sys.argv[1:]
        if arguments[:1] == ["up"] and {"--help", "--help-all"}.isdisjoint(arguments):
            from kvcluster.support.process.spares import forking_spares  # noqa: PLC0415 - only `up` forks

            with forking_spares(SPARES, MEMBER_MODULES):
                run(arguments)
        else:
            run(arguments)


def run(arguments: list[str]) -> None:
    """Runs a command in this process. Always raises SystemExit."""
    if arguments[:1] == ["serve"]:
        gc.disable()  # imported modules stay in memory; scanning them repeatedly would take a tenth of the start-up time
        import kvcluster.cli.member_libraries  # noqa: F401, PLC0415 - it must precede the server
        from kvcluster.cli.serving import main_serve  # noqa: PLC0415 - only `serve` needs the server
        from kvcluster.cli.signals import Lifetime, handling_signals  # noqa: PLC0415 - `up` must fork first

        with handling_signals(Lifetime.ENDLESS, "kvcluster"):
            sys.exit(main_serve(arguments[1:]))
    from kvcluster.cli.app import app  # noqa: PLC0415 - `serve` starts faster without click

    app(arguments)
