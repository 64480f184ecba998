"""Decides which cluster a `kvcluster` command means. docs/command-rules.md states the rule for users.

Every command means the cluster of the state directory: --state-dir, or else KVCLUSTER_STATE_DIR, or else the default one.
`run` sets that variable for its command, and the exports of `env` and `up` set it for the shell.

`snapshot save` and `bench` also work with any other etcd, so they have --endpoints and read ETCDCTL_ENDPOINTS. If that
variable contradicts the state directory, they choose neither: `snapshot save f && down` must not save one cluster and
erase another.
"""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import os
import socket
from collections.abc import Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

import click
from click.core import ParameterSource

from kvcluster.cli.click_flags import PATH, option
from kvcluster.cli.connection import DEFAULT_ENDPOINT, ConnectionFlags
from kvcluster.errors import ConfigError
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.errors import ClusterError
from kvcluster.support.shell import format_command
lazy from kvcluster.client import Endpoint, parse_endpoints
lazy from kvcluster.cluster.processes.connections import find_learners, is_responsive
lazy from kvcluster.cluster.processes.state import MemberProcess, StateDir, default_state_dir, state_dir_flags
lazy from kvcluster.cluster.status.members import client_tls, query_members
lazy from kvcluster.support.sockets import host_sockets

STATE_DIR_VARIABLE = "KVCLUSTER_STATE_DIR"

state_dir_option = option(
    "--state-dir",
    type=PATH,
    metavar="DIR",
    envvar=STATE_DIR_VARIABLE,
    help="Directory for process ids and logs. Default: $XDG_STATE_HOME/kvcluster.",
)


def open_dir(state_dir: Path | None) -> StateDir:
    """Returns the state directory for the value of `state_dir_option`."""
    return StateDir(state_dir or default_state_dir(), flags=state_dir_flags(state_dir))


def build_state_dir_exports(state_dir: Path | None) -> dict[str, str]:
    """Returns the variable that makes later commands mean this state directory, also in another working directory."""
    return {} if state_dir is None else {STATE_DIR_VARIABLE: os.fspath(state_dir.absolute())}


# -- the commands that work with any etcd ---------------------------------------------------------------------------------


class Variable(Enum):
    """What ETCDCTL_ENDPOINTS names."""

    UNSET = auto()
    MEMBERS = auto()
    """Only members of the cluster of the state directory."""
    OTHERS = auto()


class Presence(Enum):
    """The state of the cluster of the state directory."""

    NONE = auto()
    EXITED = auto()
    RUNNING = auto()


class Choice(Enum):
    """Where a command without --endpoints connects to, or why it does not."""

    CLUSTER = auto()
    VARIABLE = auto()
    DEFAULT_PORT = auto()
    AMBIGUOUS = auto()
    NOT_RUNNING = auto()


def choose(
    variable: Variable, cluster: Presence, *, has_state_dir_flag: bool, has_state_dir_variable: bool = False
) -> Choice:
    """Decides for a command without --endpoints.

    Args:
        variable: What ETCDCTL_ENDPOINTS names.
        cluster: The state of the cluster of the state directory.
        has_state_dir_flag: --state-dir names the state directory.
        has_state_dir_variable: KVCLUSTER_STATE_DIR names the state directory.
    """
    if cluster is Presence.RUNNING:
        if variable is Variable.UNSET or has_state_dir_flag:
            return Choice.CLUSTER
        return Choice.VARIABLE if variable is Variable.MEMBERS else Choice.AMBIGUOUS
    if has_state_dir_flag:
        return Choice.NOT_RUNNING
    if variable is not Variable.UNSET:
        return Choice.VARIABLE
    if cluster is Presence.EXITED or has_state_dir_variable:  # whatever listens on port 2379 now is another store
        return Choice.NOT_RUNNING
    return Choice.DEFAULT_PORT


class Target(NamedTuple):
    """The store that a command connects to.

    Attributes:
        directory: The state directory, if the lookup has found that the endpoints belong to its cluster.
    """

    connection: ConnectionFlags
    directory: StateDir | None = None


def find_target(
    connection: ConnectionFlags, state_dir: Path | None, *, parameter: str = "endpoints", needs_voters: bool = False
) -> Target:
    """Returns the store that the current click command means.

    Args:
        connection: The values of the connection flags, of their variables, or their defaults.
        state_dir: The value of `state_dir_option`.
        parameter: The name that --endpoints has among the command's parameters.
        needs_voters: Leave out learners, which reject most requests, unless the user has named them. The members are asked
            in an event loop of their own, so none may be running.

    Raises:
        ConfigError: The flags or the variables name two clusters, or an endpoint is invalid.
        ClusterError: The cluster of the state directory is meant, and does not run. Or that directory cannot be read.
    """
    context = click.get_current_context()
    source = context.get_parameter_source(parameter)
    state_dir_source = context.get_parameter_source("state_dir")
    has_state_dir_flag = state_dir_source is ParameterSource.COMMANDLINE
    if source is ParameterSource.COMMANDLINE:
        if has_state_dir_flag:
            raise ConfigError("--endpoints and --state-dir both select the cluster; use one of them")
        return Target(connection)

    directory = open_dir(state_dir)
    running = directory.list_running_members()
    presence = Presence.NONE
    if running:
        presence = Presence.RUNNING
    elif directory.has_record():
        presence = Presence.EXITED
    variable = Variable.UNSET
    if source is ParameterSource.ENVIRONMENT and not has_state_dir_flag:
        variable = Variable.OTHERS
        if running:
            variable, endpoints = _read_variable(connection.endpoints, directory)
            connection = connection._replace(endpoints=endpoints)

    choice = choose(
        variable,
        presence,
        has_state_dir_flag=has_state_dir_flag,
        has_state_dir_variable=state_dir_source is ParameterSource.ENVIRONMENT,
    )
    if choice is Choice.NOT_RUNNING:
        raise ClusterError(f"{directory.describe_not_running()}. For another etcd, use --endpoints")
    if choice is Choice.AMBIGUOUS:
        raise ConfigError(_describe_ambiguity(connection.endpoints, directory, running))
    if choice is Choice.DEFAULT_PORT:
        return Target(connection._replace(endpoints=DEFAULT_ENDPOINT))
    if not running:
        return Target(connection)
    connection = _add_tls(connection, running[0])
    if choice is Choice.VARIABLE:
        return Target(connection, directory)
    candidates = [member for member in running if is_responsive(member)]
    if not candidates:
        resume = directory.suggest("kvcluster resume", *(member.name for member in running))
        raise ClusterError(f"all running members of the cluster in {directory.path} are paused. First run: {resume}")
    if needs_voters and len(candidates) > 1:
        learners = asyncio.run(find_learners(running))
        candidates = [member for member in candidates if member.name not in learners] or candidates
    urls = ",".join(member.client_url for member in candidates)
    if not urls:
        raise ClusterError(f"the cluster in {directory.path} has no known client URL; use --endpoints")
    return Target(connection._replace(endpoints=urls), directory)


def _read_variable(endpoints: str, directory: StateDir) -> tuple[Variable, str]:
    """Returns what ETCDCTL_ENDPOINTS names, and the endpoints to use. They never include the URL of a removed member."""
    present_urls = directory.list_client_urls()
    if not names_only_members(endpoints, [*present_urls, *directory.list_removed_client_urls()]):
        return Variable.OTHERS, endpoints
    if present := [endpoint for endpoint in split_list(endpoints) if names_only_members(endpoint, present_urls)]:
        return Variable.MEMBERS, ",".join(present)
    # All members that the variable names have been replaced. It means another store if one has taken over an address.
    if any(_is_taken(endpoint) for endpoint in parse_endpoints(endpoints)):
        return Variable.OTHERS, endpoints
    return Variable.UNSET, endpoints


def _is_taken(endpoint: Endpoint) -> bool:
    """Returns whether a server may be listening at the former address of a member."""
    if endpoint.path:
        return os.path.exists(endpoint.path)
    with host_sockets.new_tcp_socket(endpoint.host) as probe:
        probe.settimeout(host_sockets.PROBE_S)
        return probe.connect_ex((endpoint.host, endpoint.port)) != errno.ECONNREFUSED


async def find_newest_endpoint(target: Target) -> str:
    """Returns the endpoint of the member that has the newest data. If that is unknown, it returns all endpoints.

    A member that is cut off from the others serves a snapshot too, which lacks the newest writes.
    """
    endpoints = split_list(target.connection.endpoints)
    if target.directory is None or len(endpoints) < 2:
        return target.connection.endpoints
    members = {
        endpoint: member
        for member in target.directory.list_running_members()
        for endpoint in endpoints
        if names_only_members(endpoint, [member.client_url])
    }
    rows = await query_members(list(members.values())) if members else []
    responding = {endpoint: row for endpoint, row in zip(members, rows, strict=True) if row.id}
    if not responding:
        return target.connection.endpoints
    # The revision comes first, because a leader that was just cut off still considers itself the leader.
    ranks = {endpoint: (row.revision, row.term, row.is_leader) for endpoint, row in responding.items()}
    return max(ranks, key=ranks.__getitem__)


def _describe_ambiguity(endpoints: str, directory: StateDir, running: Sequence[MemberProcess]) -> str:
    urls = ",".join(member.client_url for member in running)
    return (
        f"ETCDCTL_ENDPOINTS names {endpoints}, but the cluster of the state directory {directory.path} runs at {urls}. "
        f"Add `{format_command('--endpoints', endpoints)}` for the former, "
        f"or `{format_command('--state-dir', directory.path)}` for the latter"
    )


def _add_tls(connection: ConnectionFlags, member: MemberProcess) -> ConnectionFlags:
    """Adds the TLS settings that `kvcluster env` would export, except those that the user has set."""
    if not member.client_url.startswith("https:"):
        return connection
    tls = client_tls(member.flags)
    if not connection.cacert and not connection.insecure_skip_tls_verify:
        connection = connection._replace(cacert=tls.ca_file, insecure_skip_tls_verify=tls.insecure_skip_verify)
    if not connection.cert and not connection.key:
        connection = connection._replace(cert=tls.cert_file, key=tls.key_file)
    return connection


def names_only_members(endpoints: str, client_urls: Sequence[str]) -> bool:
    """Returns whether each endpoint reaches one of the client URLs. Raises ConfigError for an invalid endpoint.

    The spelling does not matter: "localhost:2379" reaches http://127.0.0.1:2379.
    """
    members = [member for url in client_urls for member in parse_endpoints(url)]
    return all(any(_reaches(endpoint, member) for member in members) for endpoint in parse_endpoints(endpoints))


def _reaches(endpoint: Endpoint, member: Endpoint) -> bool:
    if endpoint.path or member.path:
        return bool(endpoint.path and member.path) and os.path.realpath(endpoint.path) == os.path.realpath(member.path)
    if endpoint.port != member.port:
        return False
    if endpoint.host == member.host:
        return True
    for listening in _resolve(member.host):
        for address in _resolve(endpoint.host):
            if address == listening:
                return True
            if address.version == listening.version:
                # A member on 0.0.0.0 has all addresses of this host, and a connection to 0.0.0.0 goes to 127.0.0.1.
                if listening.is_unspecified and _is_local(address):
                    return True
                if address.is_unspecified and str(listening) in ("127.0.0.1", "::1"):
                    return True
    return False


def _resolve(host: str) -> list[ipaddress.IPv4Address | ipaddress.IPv6Address]:
    """Returns the addresses of a host; none if it is unknown."""
    try:
        return [ipaddress.ip_address(info[4][0]) for info in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
    except OSError, UnicodeError:
        return []


def _is_local(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Returns whether an address belongs to this host. Only such an address can be bound."""
    try:
        with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6) as probe:
            probe.bind((str(address), 0))
    except OSError:
        return False
    return True
