"""The group `kvcluster bench`. It builds its subcommands on first use, because their many flags would delay every command."""

from __future__ import annotations

from functools import cached_property
from typing import Any

import click

from kvcluster.cli.click_flags import Group
from kvcluster.cli.running import fail
from kvcluster.errors import ConfigError
lazy from kvcluster.cli.bench import build_workload_commands
lazy from kvcluster.cli.bench_compare import compare_command
lazy from kvcluster.cli.bench_etcd import translate
lazy from kvcluster.cli.bench_sweep import sweep


class _Bench(Group):
    def __init__(self, *arguments: Any, **attributes: Any) -> None:
        super().__init__(*arguments, **attributes)
        del self.commands  # click's empty dict would hide the property

    @cached_property
    def commands(self) -> dict[str, click.Command]:  # type: ignore[override]
        return {str(command.name): command for command in (*build_workload_commands(), compare_command, sweep)}

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # the shell asks for completions, so an unfinished line is no error
            return super().parse_args(ctx, args)
        try:
            return super().parse_args(ctx, translate(self, args))
        except ConfigError as error:
            ctx.exit(fail(str(error), 2))


bench = _Bench(
    "bench",
    help="Load-test any etcd v3 server, or the watches of any API server.",
    epilog="To compare two servers at the same time, name each: --endpoints before=URL --endpoints after=URL --rate 1000. "
    "A workload also takes the command lines of etcd's `benchmark` tool, such as `txn-put` and `lease-keepalive`.",
)
