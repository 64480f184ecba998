"""Builds the ProcessSpec of a container, and the error message if it does not start.

Only the name of an image matters: the files are the host's. Without a command, a container runs the usual entrypoint of
its image, if that is in IMAGES. For other images, Kubernetes shows CreateContainerError.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from apiserver.nodes.pods import format_resolver
from apiserver.nodes.process_specs import (
    build_process_variables,
    build_user_files,
    describe_start_error,
    is_program_missing,
)
from apiserver.nodes.runtime import ContainerConfig, RuntimeFailure, SandboxConfig, short_name
from apiserver.real_nodes.runtimes.node_network import ProcessSpec
from apiserver.sandbox.rootfs import Volume

_NGINX = """
pid /run/nginx.pid;
error_log /dev/stderr notice;
events {}
http {
    include /etc/nginx/mime.types;
    access_log /dev/stdout;
    client_body_temp_path /tmp/nginx-body;
    proxy_temp_path /tmp/nginx-proxy;
    fastcgi_temp_path /tmp/nginx-fastcgi;
    uwsgi_temp_path /tmp/nginx-uwsgi;
    scgi_temp_path /tmp/nginx-scgi;
    include /etc/nginx/conf.d/*.conf;
}
"""
_NGINX_SITE = "server { listen 80; root /usr/share/nginx/html; }\n"


class KnownImage(NamedTuple):
    """The usual entrypoint of an image. `files` has contents by path; `user` is the UID if the pod sets none."""

    command: Sequence[str]
    files: Mapping[str, str] = frozendict()
    user: int = 0


IMAGES: Mapping[str, KnownImage] = {
    "pause": KnownImage(["sh", "-c", "trap 'kill $!; exit 0' INT TERM; sleep infinity & wait"]),
    "busybox": KnownImage(["sh"]),
    "alpine": KnownImage(["sh"]),
    "debian": KnownImage(["bash"]),
    "ubuntu": KnownImage(["bash"]),
    "python": KnownImage(["python3"]),
    "node": KnownImage(["node"]),
    "redis": KnownImage(["redis-server", "--protected-mode", "no"]),
    "nginx": KnownImage(
        ["nginx", "-g", "daemon off;"],
        {"/etc/nginx/nginx.conf": _NGINX, "/etc/nginx/conf.d/default.conf": _NGINX_SITE},
        user=101,  # as root, nginx would change its user, which only real root can do
    ),
}
"""The known images, by the last path component of their name, without tag."""


def find_image(config: ContainerConfig, images: Mapping[str, KnownImage]) -> KnownImage:
    """Returns the entrypoint of a container. Raises RuntimeFailure if there is none."""
    known = images.get(short_name(config.image), KnownImage([]))
    command = [*config.command, *config.args] or known.command
    if not command:
        raise RuntimeFailure(
            "CreateContainerError",
            f'no command specified: on this node the image "{config.image}" is only a name. Give the container a command; '
            "it runs with the host's binaries",
        )
    return known._replace(command=command)


def build_process_spec(pod: SandboxConfig, ip: str, config: ContainerConfig, image: KnownImage) -> ProcessSpec:
    """Builds the ProcessSpec of a container.

    It inherits PATH and HOME from this process, so it finds the binaries that the user has installed.
    """
    of_image = {
        "PATH": os.environ.get("PATH", os.defpath) + ":/usr/local/sbin:/usr/sbin:/sbin",
        "HOME": os.environ.get("HOME", "/root"),
        **({"TERM": "xterm"} if config.tty else {}),
    }
    security = config.security
    user, group = image.user if security.user is None else security.user, security.group or 0
    return ProcessSpec(
        [*image.command],
        build_process_variables(of_image, pod.hostname, dict(config.env)),
        config.working_dir or "/",
        user=user,
        group=group,
        volumes=[
            *(
                Volume(mount.host_path, mount.container_path, mount.read_only, mount.sub_path)
                for mount in config.mounts
            ),
            *(Volume(device.host_path, device.container_path) for device in config.devices),
        ],
        files={**image.files, **_network_files(pod, ip), **build_user_files(user, group, of_image["HOME"])},
        terminal=config.tty,
        read_only=security.has_read_only_root,
        oom_score=config.oom_score,
    )


def _network_files(pod: SandboxConfig, ip: str) -> dict[str, str]:
    return {
        "/etc/hostname": pod.hostname + "\n",
        "/etc/hosts": f"127.0.0.1 localhost\n::1 localhost\n{ip or '127.0.1.1'} {pod.hostname}\n",
        "/etc/resolv.conf": format_resolver(pod.dns),
    }


def format_start_error(error: OSError, spec: ProcessSpec, config: ContainerConfig | None = None) -> str:
    """Formats a start error as other runtimes do. `config` is given for a container's main process."""
    message = describe_start_error(error, spec.command[0])
    if config is not None and error.filename == spec.command[0] and not (config.command or config.args):
        message += f'. On this node the image "{config.image}" is only a name: install its binary on the host'
    elif config is None and is_program_missing(error, spec.command[0]):
        message += ". With --runtime process, pods run the binaries of the host: install it there"
    return message
