"""Builds the ProcessSpec of a container from the test's program, the container's spec, and what its pod gives it."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from apiserver.nodes.pods import SPEC_FIELDS, security_of
from apiserver.nodes.process_specs import build_process_variables, build_user_files
from apiserver.nodes.runtime import Mount, Security
from apiserver.objects import api
from apiserver.sandbox.home_dir import inspect_home
from apiserver.sandbox.host_pod import find_host_support
from apiserver.sandbox.launch import ProcessSpec
from apiserver.sandbox.rootfs import Volume
from apiserver.testing.processes.environment import build_environment, inherit_variables
from apiserver.testing.processes.errors import OperatorStartError
from apiserver.testing.processes.host_paths import HostPaths, find_executable
from apiserver.testing.processes.program import Program
from apiserver.testing.processes.toolchains import (
    CoverageData,
    build_cache_variables,
    build_go_variables,
    list_installations,
    prepare_caches,
)
from kvcluster.support.files.hidden_paths import private_paths

HOME_DIR = "/.pod/home"
TOOLS_DIR = "/.pod/toolchains"
"""The container's private directory for the temporary files of toolchains. It is writable under a read-only root too."""
DEVELOPER_DIRS = ("/tmp/k8s-webhook-server",)
"""Where developers keep certificates for `make run`. An operator whose Deployment lacks them must not find these."""


class ContainerInputs(NamedTuple):
    """What a pod gives one run of a container.

    Attributes:
        arguments: The whole command line.
        variables: Those that a kubelet sets.
        files: The contents of files such as /etc/hosts, by path.
    """

    hostname: str
    arguments: Sequence[str]
    variables: Mapping[str, str]
    mounts: Sequence[Mount]
    files: Mapping[str, str]


class PreparedContainer(NamedTuple):
    """A container that can be started. `local_path` is that of `HostPaths`."""

    spec: ProcessSpec
    coverage: CoverageData
    local_path: str


def find_security(program: Program, pod: api.Pod, container: api.Container) -> Security:
    """Returns the container's security context with the image's user. If `user` is None, the user is the test's."""
    security = security_of(pod, container)
    if security.user is None and program.user is not None:
        group = program.user.group if security.group is None else security.group
        return security._replace(user=program.user.user, group=group)
    return security


def build_search_path(program: Program) -> str:
    """Returns the PATH in which the host has the programs for a container."""
    return program.env.get("PATH") or os.pathsep.join([*program.path, os.environ.get("PATH", os.defpath)])


def check_executable(program: Program) -> None:
    """Raises OperatorStartError if the host lacks the executable of the test's own command."""
    if program.command is not None and find_executable(program, build_search_path(program)) is None:
        raise OperatorStartError(f"the command cannot be started: there is no executable {program.command[0]!r}")


def prepare_container(
    program: Program, pod: api.Pod, container: api.Container, inputs: ContainerInputs, directory: Path
) -> PreparedContainer:
    """Returns a container whose own files are below `directory`. Raises OperatorStartError."""
    check_executable(program)
    security = find_security(program, pod, container)
    volumes = [
        Volume(mount.host_path, os.path.join("/", mount.container_path), mount.read_only, mount.sub_path)
        for mount in inputs.mounts
    ]
    paths = HostPaths(program, container, volumes)
    arguments = paths.place(inputs.arguments, build_search_path(program))

    # Toolchains keep their caches. Those must exist before the private HOME gets its links to them.
    of_test = {**inherit_variables(inherits_all=program.inherits_all), **program.env}
    of_caches = build_cache_variables(of_test, has_other_home="HOME" in {**inputs.variables, **program.env})
    for path in prepare_caches(of_test | of_caches, paths.is_covered):
        paths.share(path)

    # The host stands for the image. Its proxies are out of reach, and clients would send API requests there.
    home = tempfile.mkdtemp(prefix="home-", dir=directory)
    of_image = {
        name: value
        for name, value in build_environment(Path(home), inherits_all=program.inherits_all).items()
        if not name.lower().endswith("_proxy") and name not in ("TMPDIR", "PWD", "OLDPWD")
    }
    of_image |= {**of_caches, "HOME": HOME_DIR, "PATH": paths.extend_search_path(build_search_path(program))}
    _link_into_home(program.shared, Path(home))
    paths.volumes.append(Volume(home, HOME_DIR, security.has_read_only_root))

    # The temporary files of toolchains have a place, and the data of coverage reaches the host.
    tools = Path(tempfile.mkdtemp(dir=directory))
    paths.volumes.append(Volume(str(tools), TOOLS_DIR))
    if security.has_read_only_root and "/tmp" not in (volume.target for volume in volumes):
        of_image |= build_go_variables(of_image, TOOLS_DIR)
    coverage = CoverageData(of_test, paths.host_directory, tools)
    overrides = dict(program.env)
    if "COVERAGE_FILE" not in of_test or not paths.is_kept(str(coverage.data_file)):
        redirected = coverage.build_variables(TOOLS_DIR)
        of_image |= redirected
        overrides |= {name: value for name, value in redirected.items() if name in overrides}
        if "--append" in arguments or ("-a" in arguments and "coverage" in map(os.path.basename, arguments)):
            coverage.provide_earlier_data()
    variables = build_process_variables(of_image, inputs.hostname, inputs.variables) | overrides

    user, group, name = os.getuid(), os.getgid() if security.group is None else security.group, ""
    if security.user is not None:
        user, group = security.user, security.group or 0
        name = program.user.name if program.user is not None and program.user.user == user else ""
    visible = inspect_home(paths.programs, [paths.host_directory, *list_installations(of_test)])
    spec = ProcessSpec(
        arguments,
        variables,
        paths.directory,
        user,
        group,
        paths.volumes,
        files={**inputs.files, **build_user_files(user, group, HOME_DIR, name)},
        read_only=security.has_read_only_root,
        hidden=[*visible.hidden, *private_paths(), *filter(os.path.isdir, DEVELOPER_DIRS)],
        sealed=visible.sealed,
        layered=paths.list_layered(),
        has_own_processes=find_host_support().has_own_processes,
        has_one_user=_has_other_users(pod),
    )
    return PreparedContainer(spec, coverage, paths.local_path)


def _link_into_home(paths: Sequence[str], home: Path) -> None:
    """Gives a private HOME those of the paths that are in the user's home directory."""
    own = Path(os.path.expanduser("~"))
    for path in map(Path, paths):
        if own in path.parents and not os.path.lexists(link := home / path.relative_to(own)):
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(path)


def _has_other_users(pod: api.Pod) -> bool:
    """Returns whether a container of the pod has a user other than root.

    An init container often gives that user a volume with chown. If the test is root, that would take the files away instead.
    """
    return any(security_of(pod, container).user for field in SPEC_FIELDS for container in pod["spec"].get(field) or ())
