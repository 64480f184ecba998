"""The click group that assembles all `kvcluster` subcommands."""

from __future__ import annotations

import sys

import click

from kvcluster.cli import help_sections
from kvcluster.cli.bench_group import bench
from kvcluster.cli.click_flags import PASS_ON_UNKNOWN, Group, version_option
from kvcluster.cli.clusters import clusters
from kvcluster.cli.signals import Lifetime
from kvcluster.cli.snapshots import snapshots
lazy from kvcluster.cli.serving import main_serve
lazy from kvcluster.server import SERVER_VERSION


def _etcd_version() -> str:
    return f"etcd {SERVER_VERSION}"


@click.group(
    name="kvcluster",
    cls=Group,
    sections=help_sections.COMMANDS,
    epilog="The compiled build is experimental; --version shows whether this is one.",
)
@version_option(_etcd_version)
def app() -> None:
    """Run an etcd-compatible key-value store in Python, and load-test any etcd."""


@app.command(add_help_option=False, context_settings=PASS_ON_UNKNOWN, lifetime=Lifetime.ENDLESS)
@click.pass_context
def serve(context: click.Context) -> None:
    """Run one member in the foreground. It accepts etcd's flags."""
    sys.exit(main_serve(context.args))


for _command in (*clusters.commands.values(), snapshots, bench):
    app.add_command(_command)
