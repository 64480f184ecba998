"""The typer application that assembles all `kvcluster` subcommands."""

from __future__ import annotations

import typer

from kvcluster.cli.bench import bench
from kvcluster.cli.bench_sweep import sweep
from kvcluster.cli.clusters import clusters
from kvcluster.cli.snapshots import snapshots
from kvcluster.cli.typer_flags import add_version_flag

app = typer.Typer(
    no_args_is_help=True,
    add_completion=False,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    help="Run an etcd-compatible key-value store in Python, and load-test any etcd.",
)


def _etcd_version() -> str:
    from kvcluster.server import SERVER_VERSION  # noqa: PLC0415 - --help needs no server

    return f"etcd {SERVER_VERSION}"


add_version_flag(app, _etcd_version)


@app.command(add_help_option=False, context_settings={"ignore_unknown_options": True, "allow_extra_args": True})
def serve(context: typer.Context) -> None:
    """Run one member in the foreground. It accepts etcd's flags."""
    from kvcluster.cli.serving import main_serve  # noqa: PLC0415 - --help needs no server

    raise typer.Exit(main_serve(context.args))


app.add_typer(clusters)
app.add_typer(snapshots, name="snapshot")
bench.add_typer(sweep, name="sweep")
app.add_typer(bench, name="bench")
