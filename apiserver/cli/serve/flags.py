"""Parses the flags of `apiserver serve`: kube-apiserver's names in Go's notation, and a few of our own.

The rules are those of pflag. Names need two dashes, and may have underscores for dashes. The items of a repeated list flag
accumulate and replace its default; for any other flag, the last value wins. A switch can also be turned off by --no-NAME, as
in `apiserver up`. upstream_flags.py says which of kube-apiserver's flags are honored, ignored or rejected.

Upstream: cmd/kube-apiserver/app/options and spf13/pflag.
"""

import posixpath
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, get_args, get_origin

from apiserver.cli.serve.upstream_flags import UPSTREAM_FLAGS, ValueType
from apiserver.config import AUTHORIZATION_CONFLICT, IP_ADDRESS, AccessConfig, ApiServerConfig, find_oidc_flags_problem
from apiserver.features import RELEASES
from kvcluster.client import TlsConfig
from kvcluster.support.configuration.go_flags import Value, parse_bool, parse_int, read_flags
from kvcluster.support.configuration.settings import (
    LIST,
    Flag,
    FlagCodec,
    Setting,
    build,
    parse_duration,
    settings_of,
    split_list,
)
from kvcluster.support.errors import ConfigError
lazy from apiserver.cli.help_sections import SERVE
lazy from kvcluster.support.configuration.flag_help import format_flags

INFO_VERBOSITY, DEBUG_VERBOSITY = 2, 5
"""The lowest values of --v that mean --log-level info and debug."""

DEFAULT_PREFIX = "/registry"
KEY_PREFIX = FlagCodec(lambda _, argument: posixpath.normpath("/" + argument.lstrip("/")), str)
"""The flag format of --etcd-prefix. As upstream, registry and /registry/ are the same prefix."""

_SHORTHANDS = {"h": "help", "v": "v"}


def _parse_controllers(_: str, argument: str) -> tuple[str, ...]:
    """Parses a list of controllers, in which "all" stands for "*", and names may lack the suffix -controller."""
    return tuple(
        "*" if name in ("*", "all") else name.removesuffix("-controller") + "-controller"
        for name in split_list(argument)
    )


CONTROLLERS = FlagCodec(_parse_controllers, ",".join, is_list=True)
"""The flag format of --controllers."""


class ComponentOptions(NamedTuple):
    """The components that `apiserver serve` runs in the API server's process. None by default, as in kube-apiserver."""

    controllers: Annotated[
        tuple[str, ...],
        Flag(
            'Controllers to run, separated by commas, such as garbage-collector,namespace; or "all"; "-NAME" disables one.',
            CONTROLLERS,
        ),
    ] = ()
    nodes: Annotated[int, Flag("Number of simulated nodes; with them, the scheduler runs too.", min=0, max=5000)] = 0
    test_api: Annotated[
        bool, Flag("Serve the test API for faults and virtual time. Its URL is in the file test-api-url in --cert-dir.")
    ] = False
    time: Annotated[
        Literal["real", "manual", "auto"],
        Flag("Clock mode: real, manual (only the test API advances it), or auto (waits are skipped)."),
    ] = "real"

    @property
    def has_virtual_clock(self) -> bool:
        """Whether the clock can differ from the wall clock."""
        return self.test_api or self.time != "real"


class ServeOptions(NamedTuple):
    """The options of `apiserver serve`."""

    etcd_servers: Annotated[
        tuple[str, ...], Flag("URLs of the etcd or kvcluster store, separated by commas. Required.", LIST)
    ] = ()
    etcd_cafile: Annotated[str, Flag("CA file for verifying the store's certificate.")] = ""
    etcd_certfile: Annotated[str, Flag("Client certificate file for the store.")] = ""
    etcd_keyfile: Annotated[str, Flag("Private key file for --etcd-certfile.")] = ""
    etcd_prefix: Annotated[str, Flag("Prefix of all keys in the store.", KEY_PREFIX)] = DEFAULT_PREFIX
    port: Annotated[int, Flag("Port to listen on; 0 means any free port.", min=0, max=65535)] = 6443
    secure_port: Annotated[
        int | None, Flag("Port to serve HTTPS on, even with --insecure; it overrides --port.", min=1, max=65535)
    ] = None
    bind_address: Annotated[str, Flag("IP address to listen on; it overrides --host.", IP_ADDRESS)] = ""
    server: ApiServerConfig = ApiServerConfig()
    node_metrics: Annotated[
        bool,
        Flag(
            "Serve metrics.k8s.io for `kubectl top`, and warn about objects that have no effect. Needs `apiserver nodes`."
        ),
    ] = False
    default_service_accounts: Annotated[
        bool, Flag("Create the ServiceAccount `default` in the initial namespaces, without waiting for a controller.")
    ] = False
    aggregated_roles: Annotated[
        bool, Flag("Create the ClusterRoles admin, edit and view with their rules, without waiting for a controller.")
    ] = False
    admin_kubeconfig: Annotated[
        Path | None,
        Flag(
            "File to write an administrator's kubeconfig to. Default: .kvcluster/kubeconfig, unless flags set up credentials."
        ),
    ] = None
    control_socket: Annotated[
        Path | None,
        Flag("Unix socket over which `apiserver up --processes` forwards `apiserver kill`, `pause` and `start`."),
    ] = None
    components: ComponentOptions = ComponentOptions()
    for_envtest: Annotated[
        bool,
        Flag("Hold the store in this process if --etcd-servers is the etcd of `apiserver envtest`.", name="envtest"),
    ] = False
    log_level: Annotated[str, Flag("Least severe messages to log: debug, info, warning or error. Default: by --v.")] = (
        ""
    )
    verbosity: Annotated[
        int,
        Flag(
            f"Log verbosity: {INFO_VERBOSITY} adds info messages, and {DEBUG_VERBOSITY} adds debug messages.",
            name="v",
            min=0,
        ),
    ] = 0
    shows_all_help: Annotated[bool, Flag("Show all flags and exit.", name="help-all")] = False
    shows_version: Annotated[bool, Flag("Show the Kubernetes version and exit.", name="version")] = False
    shows_help: Annotated[bool, Flag("Show this help and exit.", name="help")] = False

    @property
    def config(self) -> ApiServerConfig:
        """The server's complete configuration."""
        config = self.server._replace(
            host=self.bind_address or self.server.host,
            port=self.secure_port or self.port,
            has_own_nodes=self.node_metrics,
            defaults_to_rbac=bool(self.control_socket),  # it is then the server of `up --processes`
            creates_default_accounts=self.default_service_accounts,
        )
        access = with_tls(config, is_required=self.secure_port is not None).access
        return config._replace(access=with_default_tls(access))

    @property
    def needs_default_kubeconfig(self) -> bool:
        """Whether clients need credentials, and the flags provide neither any nor a file for them."""
        access = self.config.access
        has_credentials = (
            access.client_ca_file
            or access.token_auth_file
            or access.requestheader_client_ca_file
            or access.has_external_authentication
        )
        return access.serves_tls and not has_credentials and self.admin_kubeconfig is None and not self.for_envtest

    @property
    def etcd_tls(self) -> TlsConfig:
        """The TLS settings for the store's endpoints."""
        return TlsConfig(self.etcd_cafile, self.etcd_certfile, self.etcd_keyfile)

    @property
    def release(self) -> str:
        """The Kubernetes release that is served, such as 1.34.3."""
        return RELEASES[self.server.version]

    @property
    def effective_log_level(self) -> str:
        """The log level that --log-level or --v asks for."""
        if self.log_level:
            return self.log_level
        if self.verbosity >= DEBUG_VERBOSITY:
            return "debug"
        return "info" if self.verbosity >= INFO_VERBOSITY else "warning"


def with_tls(config: ApiServerConfig, *, is_required: bool = False) -> ApiServerConfig:
    """Turns on TLS if it is required or a setting needs credentials: Go clients send none over plain HTTP."""
    access = config.access
    needs_credentials = (
        access.authorization_modes not in ((), ("AlwaysAllow",))
        or access.authorization_config
        or access.token_auth_file
        or access.client_ca_file
        or access.has_external_authentication
        or access.anonymous_auth is False
        or access.requestheader_client_ca_file
    )
    return config._replace(access=access._replace(tls=True)) if is_required or needs_credentials else config


def with_default_tls(access: AccessConfig) -> AccessConfig:
    """Turns on TLS, and with it the need for credentials, unless the user has passed --insecure."""
    return access if access.is_exposed else access._replace(tls=True)


DEFAULTS = {"allow-privileged": False}
"""The flags whose default is that of kube-apiserver, and not that of ApiServerConfig."""


@cache
def _settings() -> dict[str, Setting]:
    return settings_of(ServeOptions)


def parse_flags(arguments: Sequence[str]) -> tuple[ServeOptions, dict[str, str]]:
    """Parses a command line into (options, the reason for each ignored flag). Raises ConfigError."""
    values: dict[str, Any] = dict(DEFAULTS)
    unsupported: dict[str, object] = {}
    if arguments and arguments[-1] == "--":
        arguments = arguments[:-1]
    for name, raw in read_flags(arguments, _split_flag, _is_switch):
        setting = _settings().get(name)
        if setting is None:
            unsupported[name] = _parse_typed(name, UPSTREAM_FLAGS[name].type, raw)
        elif _is_repeatable(setting):
            values.setdefault(name, []).append(raw)
        else:
            values[name] = raw if setting.flag.codec else _parse_value(setting, raw)
    # These flags conflict even with their default values, which the server cannot tell from missing flags.
    has_mode_flags = any(name.startswith(("authorization-mode", "authorization-webhook-")) for name in values)
    if has_mode_flags and values.get("authorization-config"):
        raise ConfigError(AUTHORIZATION_CONFLICT)
    ignored = {}
    for name, value in unsupported.items():
        treatment, reason, _, harmless = UPSTREAM_FLAGS[name]
        if treatment == "ignored":
            ignored[name] = reason
        elif value not in harmless:
            raise ConfigError(f"--{name} is not supported: {reason}")
    options = build(ServeOptions, values)
    has_oidc_flags = any(name.startswith("oidc-") for name in values)  # as upstream, even with its default value
    if has_oidc_flags and (problem := find_oidc_flags_problem(options.server.access)):
        raise ConfigError(problem)
    return options, ignored


def _split_flag(argument: str) -> tuple[str, str | None]:
    """Returns the name of the flag in an argument, and its value if the argument has one. Raises ConfigError."""
    if not argument.startswith("-") or not argument.strip("-"):
        raise ConfigError(f'"{argument}" is not a flag; a switch takes its value as in --anonymous-auth=false')
    if not argument.startswith("--"):
        if argument[1] not in _SHORTHANDS:
            raise ConfigError(f"unknown shorthand flag: '{argument[1]}' in {argument}; names need two dashes")
        return _SHORTHANDS[argument[1]], argument[2:].removeprefix("=") if argument[2:] else None
    flag, equals, value = argument[2:].partition("=")
    name = flag.replace("_", "-")
    if name in _settings() or name in UPSTREAM_FLAGS:
        return name, value if equals else None
    switch = name.removeprefix("no-")
    if switch in _settings() and _is_switch(switch) and not equals:
        return switch, "false"
    raise ConfigError(f"unknown flag: --{flag}; see apiserver serve --help-all")


def _is_switch(name: str) -> bool:
    setting = _settings().get(name)
    return UPSTREAM_FLAGS[name].type == "bool" if setting is None else setting.kind in (bool, bool | None)


def _is_repeatable(setting: Setting) -> bool:
    codec = setting.flag.codec
    return get_origin(setting.kind) is tuple if codec is None else codec.is_list


def _parse_typed(name: str, value_type: ValueType, raw: str) -> object:
    """Parses a value by the name of its type, as for a flag that is ignored or rejected. Raises ConfigError."""
    if value_type == "float":
        try:
            return float(raw)
        except ValueError:
            raise ConfigError(f'--{name}: expected a number, not "{raw}"') from None
    if value_type == "duration":
        return parse_duration(name, raw)
    if value_type == "bool":
        return parse_bool(f"--{name}", raw)
    return parse_int(f"--{name}", raw) if value_type == "int" else raw


def _parse_value(setting: Setting, raw: str) -> object:
    """Parses the value of a flag without a FlagCodec, by the type of its field. Raises ConfigError."""
    kind, flag = setting.kind, setting.flag
    location = f"--{flag.name}"
    if kind in (bool, bool | None):
        return parse_bool(location, raw)
    if kind in (int, int | None):
        number = parse_int(location, raw)
        if flag.min is not None and number < flag.min:
            raise ConfigError(f"{location}: {raw} is less than {flag.min}")
        if flag.max is not None and number > flag.max:
            raise ConfigError(f"{location}: {raw} is greater than {flag.max}")
        return number
    if kind is float:
        return _parse_typed(flag.name, "float", raw)
    if get_origin(kind) is Literal and raw not in get_args(kind):
        raise ConfigError(f'{location}: expected one of {", ".join(get_args(kind))}, not "{raw}"')
    if kind == Path | None:
        return Path(raw) if raw else None
    return raw


def describe_flags() -> dict[str, tuple[Value, str]]:
    """Returns the default and the description of each flag that has an effect, by its name."""
    supported = {}
    for name, setting in _settings().items():
        default = DEFAULTS.get(name, setting.default_argument)
        if isinstance(default, tuple):
            default = ",".join(default)
        supported[name] = "" if default is None else default, setting.flag.help
    return supported


def help_text(*, shows_all: bool) -> str:
    """Returns the output of --help, or of --help-all."""
    ignored = [name for name, flag in UPSTREAM_FLAGS.items() if flag.treatment == "ignored"]
    rejected = {name: flag.reason for name, flag in UPSTREAM_FLAGS.items() if flag.treatment == "rejected"}
    lines = [
        "Usage: apiserver serve [flags]",
        "",
        "Run only the API server, on an existing etcd or kvcluster store. It takes",
        "kube-apiserver's flags, in Go's notation.",
        *format_flags(describe_flags(), SERVE, ignored, rejected, shows_all=shows_all),
    ]
    return "\n".join(lines)
