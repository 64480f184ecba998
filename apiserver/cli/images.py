"""`apiserver image`: builds, loads, runs and lists container images for the nodes of `up --runtime cri`."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import click

from kvcluster.cli.click_flags import PATH, Group, option
from kvcluster.cli.signals import Lifetime
from kvcluster.support.terminal import echo
lazy from apiserver.cli.running import fail
lazy from apiserver.cluster.runtimes import check_runtime
lazy from apiserver.nodes.runtime import RuntimeFailure
lazy from apiserver.real_nodes.node_host import run_container
lazy from apiserver.real_nodes.runtimes.cri import ArchiveError, BuildError, ImageArchives, build_image
lazy from kvcluster.cli.running import run_command
lazy from kvcluster.support.concurrency.lifecycle import EXIT_S

app = Group("image", help="Build, load, run and list images for `up --runtime cri`.")


@app.command()
@click.argument("directory", type=PATH, help="Directory with the files that the Dockerfile copies.")
@option("--tag", "-t", required=True, help="Name of the image, such as web:1.")
@option("--file", "-f", type=PATH, help="Dockerfile to build, or - for standard input. Default: the one in DIRECTORY.")
@option(
    "--build-arg",
    multiple=True,
    help="NAME=VALUE sets an ARG of the Dockerfile. NAME alone takes the value from the environment. Can be repeated.",
)
@option("--target", help="Stage of the Dockerfile to build. Default: the last stage.")
def build(directory: Path, tag: str, file: Path | None, build_arg: tuple[str, ...], target: str | None) -> None:
    """Build an image from a Dockerfile, with docker, buildah or podman. Pods then find it by its name."""
    build_args = {}
    for argument in build_arg:
        name, has_value, value = argument.partition("=")
        if not name:  # The message leaves out the value, which may be a secret.
            raise click.BadParameter("the name is missing; expected for example VERSION=1", param_hint="--build-arg")
        if has_value:
            build_args[name] = value
        elif name in os.environ:  # Otherwise the ARG keeps its default, as with docker.
            build_args[name] = os.environ[name]
    _print_names(partial(build_image, tag, directory, dockerfile=file, build_args=build_args, target=target))


@app.command()
@click.argument("file", type=PATH, help="Archive as `docker save` writes it, or an OCI archive.")
def load(file: Path) -> None:
    """Load images from a file. Pods then find them by their names."""
    _print_names(partial(ImageArchives().add, file))


def _print_names(add: Callable[[], list[str]]) -> None:
    """Prints the names of the images that `add` returns, or its error."""
    try:
        for name in add():
            echo(name)
    except FileNotFoundError as error:
        sys.exit(fail(f"no such file: {error.filename}", 1))
    except (ArchiveError, BuildError, OSError) as error:
        sys.exit(fail(str(error), 1))


def _parse_port(text: str) -> tuple[int, int]:
    """Parses HOST_PORT:CONTAINER_PORT."""
    host_port, _, container_port = text.partition(":")
    if not (
        host_port.isdigit()
        and container_port.isdigit()
        and 0 < int(host_port) < 65536
        and 0 < int(container_port) < 65536
    ):
        raise click.BadParameter(f'"{text}"; expected for example 8080:80')
    return int(host_port), int(container_port)


# Flags after the image belong to the command.
@app.command(context_settings={"allow_interspersed_args": False}, lifetime=Lifetime.WRAPPER)
@click.argument("name", metavar="IMAGE", help="Name of the image, such as web:1.")
@click.argument("command", nargs=-1, metavar="[COMMAND…]", help="Command to run instead of that of the image.")
@option("--port", "-p", multiple=True, help="8080:80 publishes container port 80 on host port 8080. Can be repeated.")
def run(name: str, command: tuple[str, ...], port: tuple[str, ...]) -> None:
    """Run one container of an image, without a cluster, until it exits or you press Ctrl-C."""
    ports = dict(map(_parse_port, port))

    def write(output: bytes) -> None:
        sys.stdout.buffer.write(output)
        sys.stdout.flush()

    async def start() -> int:
        check_runtime("cri")
        return await run_container(name, write, command=command or (), ports=ports)

    sys.exit(run_command(start, RuntimeFailure, ValueError, OSError, stop_s=EXIT_S, prog="apiserver"))


@app.command(name="list")
def list_images() -> None:
    """List the images that were built or loaded. Nodes also keep the images that they have pulled."""
    for image in ImageArchives().list():
        echo(f"{image.size_bytes / 1e6:8.1f} MB  {image.name}")
