"""The commands `snapshot save`, `restore` and `status`, for files that etcdctl and etcdutl also read and write.

They import the server only when they run, so that the other commands start faster.

Upstream: etcdutl/snapshot and client/v3/snapshot.
"""

# ruff: noqa: PLC0415 - --help and the other commands start faster without the server

from __future__ import annotations

import json as jsonlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Never

import typer

from kvcluster.cli.connection import ConnectionFlags
from kvcluster.cli.running import fail, run_command
from kvcluster.cli.typer_flags import with_flags
from kvcluster.client import connect
from kvcluster.configuration.config import ServerConfig
from kvcluster.errors import ConfigError, EtcdError, KvClusterError, PermissionDeniedError
from kvcluster.process.private_dir import open_private_file
from kvcluster.process.user_files import read_file
from kvcluster.terminal import echo

snapshots = typer.Typer(no_args_is_help=True, help="Save the store to a file, and start a new cluster from it.")

File = Annotated[Path, typer.Argument(help="The snapshot.", show_default=False)]
SkipHashCheck = Annotated[
    bool, typer.Option("--skip-hash-check", help="Accept a file without a hash, such as a copy of etcd's `db` file.")
]


def _run(command: Callable[[], Awaitable[None]]) -> Never:
    async def run() -> int:
        await command()
        return 0

    raise typer.Exit(run_command(run, KvClusterError, OSError))


@snapshots.command()
@with_flags
def save(file: File, connection: ConnectionFlags) -> None:
    """Save a snapshot of any running etcd cluster. With authentication, the user needs the root role."""
    try:
        tls, (user, password) = connection.tls(), connection.read_credentials()
    except ConfigError as error:
        raise typer.Exit(fail(str(error), 2)) from None

    async def download() -> None:
        from kvcluster.server import extract_database

        async with await connect(connection.endpoints, user=user, password=password, tls=tls) as client:
            with open_private_file(file) as output:
                async for chunk in client.snapshot():
                    output.write(chunk)
                output.flush()
                os.fsync(output.fileno())
                output.seek(0)
                extract_database(output.read())

    async def command() -> None:
        try:
            await download()
        except EtcdError as error:  # for snapshots, etcd's prefix of these messages is "auth:", not "etcdserver:"
            if not str(error).endswith(("permission denied", "user name is empty")):
                raise
            raise PermissionDeniedError("permission denied: a snapshot requires a --user with the root role") from error
        echo(f"saved {file}")

    _run(command)


@snapshots.command()
def restore(
    file: File,
    data_dir: Annotated[Path, typer.Option(help="Directory to create, for `kvcluster serve --data-dir`.")],
    name: Annotated[str, typer.Option(help="Name of the member.")] = "default",
    initial_cluster: Annotated[str, typer.Option(help="All members: NAME=PEER_URL, separated by commas.")] = "",
    initial_cluster_token: Annotated[str, typer.Option(help="Name of the cluster.")] = "etcd-cluster",
    initial_advertise_peer_urls: Annotated[
        str, typer.Option(help="URLs that the other members use to reach this one.")
    ] = "http://127.0.0.1:2380",
    bump_revision: Annotated[
        int, typer.Option(min=0, help="Increase the revision by this amount, so that watchers notice the restore.")
    ] = 0,
    mark_compacted: Annotated[
        bool, typer.Option("--mark-compacted", help="Accepted as in etcdutl; --bump-revision always does it.")
    ] = False,
    skip_hash_check: SkipHashCheck = False,
) -> None:
    """Restore a snapshot into the data directory of a new cluster's member. Run it once per member."""
    config = ServerConfig(
        name=name,
        data_dir=str(data_dir),
        initial_cluster=initial_cluster,
        initial_cluster_token=initial_cluster_token,
        initial_advertise_peer_urls=tuple(initial_advertise_peer_urls.split(",")),
    )

    async def command() -> None:
        from kvcluster.server import extract_database, restore_snapshot

        database = extract_database(read_file(file), skip=skip_hash_check)
        restore_snapshot(config, database, bump_revision=bump_revision)
        echo(f"restored {file} to {data_dir}")

    _run(command)


@snapshots.command()
def status(
    file: File,
    json: Annotated[bool, typer.Option("--json", help="Print JSON.")] = False,
    skip_hash_check: SkipHashCheck = False,
) -> None:
    """Check a snapshot, and print its revision, number of keys and size."""

    async def command() -> None:
        from kvcluster.server import describe_backup, extract_database

        info = describe_backup(extract_database(read_file(file), skip=skip_hash_check))
        if json:
            echo(jsonlib.dumps(info._asdict()))
        else:
            echo(f"revision {info.revision}, {info.key_count} keys, {info.size_bytes / 1024:,.0f} kB")

    _run(command)
