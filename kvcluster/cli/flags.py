"""Parses the flags of `kvcluster serve`: etcd's names, in Go's syntax.

    FLAGS     supported, with a default (which determines the type) and a help text. Most are fields of ServerConfig
    IGNORED   accepted without effect, because clients cannot observe the difference
    REJECTED  an error that gives the reason, because users who set such a flag rely on it; accepted if it turns a feature
              off
    REMOVED   unknown to etcd 3.7, which skips them in variables and files; so there they are ignored, even if REJECTED

A flag on the command line overrides its environment variable (ETCD_NAME for --name), which overrides the default. Empty
variables count as unset. With --config-file only the file is used, as in etcd.

Upstream: server/etcdmain/config.go.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from kvcluster.config import ServerConfig
from kvcluster.errors import ConfigError
from kvcluster.support.configuration.go_flags import GO_BOOLEANS, Value, parse_bool, parse_int, read_flags
from kvcluster.support.configuration.settings import settings_of, split_list
lazy from kvcluster.cli.help_sections import SERVE
lazy from kvcluster.support.configuration.flag_help import format_flags

FLAGS: dict[str, tuple[Value, str]] = {
    **{name: (setting.default_argument, setting.flag.help) for name, setting in settings_of(ServerConfig).items()},
    "data-dir": ("", "Data directory, for the WAL and snapshots. Default: NAME.kvcluster, where NAME is --name."),
    "in-memory": (False, "Keep the data only in memory, without a data directory. It is lost when the member stops."),
    "initial-advertise-peer-urls": (
        "",
        "URLs that the other members use to reach this one. Default: http://127.0.0.1:2380, "
        "or http://localhost:2380 if --initial-cluster gives this member that URL.",
    ),
    "config-file": ("", "Configuration file in etcd's YAML format. Other flags and variables are then ignored."),
    "socket-reuse-address": (False, "Set SO_REUSEADDR on listening sockets. It is also set without this flag."),
    "cert-file": ("", "Certificate file for https:// client URLs."),
    "key-file": ("", "Private key file for --cert-file."),
    "trusted-ca-file": ("", "CA file for verifying client certificates. Clients then need one (mTLS)."),
    "client-cert-auth": (
        False,
        "With authentication, the Common Name of a client certificate is the user. "
        "Without --trusted-ca-file, the system's CAs verify it.",
    ),
    "client-crl-file": ("", "Revocation list for client certificates."),
    "auto-tls": (False, "Generate a certificate for https:// client URLs at startup."),
    "peer-cert-file": ("", "Certificate file for connections between members."),
    "peer-key-file": ("", "Private key file for --peer-cert-file."),
    "peer-trusted-ca-file": ("", "CA file for verifying the certificates of members. They then need one (mTLS)."),
    "peer-client-cert-auth": (
        False,
        "Require client certificates from peers. Without --peer-trusted-ca-file, the system's CAs verify them.",
    ),
    "peer-crl-file": ("", "Revocation list for certificates of members."),
    "peer-auto-tls": (
        False,
        "Generate a certificate for connections between members. It encrypts but does not authenticate.",
    ),
    "peer-client-cert-file": ("", "Certificate file for connecting to members. Default: --peer-cert-file."),
    "peer-client-key-file": ("", "Private key file for --peer-client-cert-file."),
    "cipher-suites": (
        "",
        "Cipher suites for TLS 1.2, separated by commas, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256.",
    ),
    "tls-min-version": ("", "Minimum TLS version to accept: TLS1.2 or TLS1.3."),
    "tls-max-version": ("", "Maximum TLS version to accept: TLS1.2 or TLS1.3."),
    "log-level": ("info", "Minimum log level: debug, info, warn, error, panic or fatal."),
    "log-format": ("console", "Format of log messages: console or json."),
    "log-outputs": (
        "default",
        "Where to log, separated by commas: stderr, stdout, file paths, or default and systemd/journal (both stderr).",
    ),
}

EXPERIMENTAL = "experimental-"
"""The prefix that etcd 3.6 dropped from some flags. --experimental-NAME is an alias of --NAME, and takes precedence."""

_IGNORED_SWITCHES = """
    compact-hash-check-enabled initial-corrupt-check memory-mlock stop-grpc-service-on-defrag
    txn-mode-write-with-shared-buffer enable-pprof enable-log-rotation pre-vote initial-election-tick-advance
    peer-skip-client-san-verification discovery-insecure-skip-tls-verify
    discovery-insecure-transport enable-lease-checkpoint-persist
"""
_IGNORED_VALUES = """
    logger wal-dir max-snapshots max-wals backend-batch-interval backend-batch-limit
    backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes compaction-batch-limit
    compaction-sleep-interval compact-hash-check-time corrupt-check-time downgrade-check-time health-check-interval
    health-check-timeout health-check-apply-lag health-check-failure-threshold health-check-success-threshold
    warning-unary-request-duration log-rotation-config-json metrics raft-read-timeout raft-write-timeout client-cert-file
    client-key-file self-signed-cert-validity v2-deprecation feature-gates discovery-cacert discovery-cert
    discovery-dial-timeout discovery-fallback discovery-keepalive-time discovery-keepalive-timeout discovery-key
    discovery-password discovery-proxy discovery-request-timeout discovery-srv-name discovery-user
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate
    distributed-tracing-service-name proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval
    proxy-write-timeout
"""
IGNORED = (_IGNORED_SWITCHES + _IGNORED_VALUES).split()
"""Flags that are accepted but have no effect. In etcd, some take effect only together with a flag in REJECTED."""

_DISCOVERY = "discovery services are not supported; name the members in --initial-cluster"
REJECTED: dict[str, str] = {
    "discovery": _DISCOVERY,
    "discovery-srv": _DISCOVERY,
    "discovery-token": _DISCOVERY,
    "discovery-endpoints": _DISCOVERY,
    "proxy": "there is no proxy mode; clients connect to the members",
    "enable-v2": "the etcd v2 API is not supported",
    "enable-v2v3": "the etcd v2 API is not supported",
    "client-cert-allowed-hostname": "not supported",
    "peer-cert-allowed-cn": "not supported",
    "peer-cert-allowed-hostname": "not supported",
    "enable-lease-checkpoint": "not supported: lease TTLs restart under a new leader",
    "enable-distributed-tracing": "not supported",
}
"""Flags that are rejected unless their value turns the feature off, with the reason."""

REMOVED = (
    "enable-v2",
    "enable-v2v3",
    "experimental-enable-v2v3",
    "enable-lease-checkpoint",
    "experimental-enable-lease-checkpoint",
    "experimental-enable-distributed-tracing",
    "debug",
    "log-output",
    "log-package-levels",
)
"""Settings of older versions of etcd, by their full names, besides those in IGNORED.

`discovery` and `proxy` were removed too. They stay errors, because a member that ignored them would found a cluster of its own.
Nor is `ca-file` listed, because a member that ignored it would serve without mTLS.
"""

_REJECTED_GATES = {"LeaseCheckpoint": "enable-lease-checkpoint"}
"""Feature gates that replace a flag in REJECTED. Clients cannot observe the other gates."""

_SWITCHES = {*_IGNORED_SWITCHES.split(), "enable-v2", "enable-lease-checkpoint", "enable-distributed-tracing"}


def env_var_name(name: str) -> str:
    """Returns the environment variable of a flag, as in etcd: ETCD_LISTEN_CLIENT_URLS for --listen-client-urls."""
    return "ETCD_" + name.upper().replace("-", "_")


def strip_experimental_prefix(name: str) -> str:
    """Returns the name of a flag without the "experimental-" prefix that it had before etcd 3.6."""
    short = name.removeprefix(EXPERIMENTAL)
    return short if short in FLAGS or short in IGNORED or short in REJECTED else name


def is_experimental(name: str) -> bool:
    return name.startswith(EXPERIMENTAL)


def is_default(name: str, value: Value) -> bool:
    return value == FLAGS[name][0]


def is_off(name: str, raw: str) -> bool:
    """Returns whether a value turns off the feature of a flag. YAML reads `proxy: off` as false."""
    if name in _SWITCHES and raw in GO_BOOLEANS:
        return not GO_BOOLEANS[raw]
    return raw in ("", "off", "false")


def check_unsupported(location: str, name: str, raw: str) -> None:
    """Raises ConfigError if a flag in IGNORED or REJECTED enables an unsupported feature that clients can observe."""
    if name in REJECTED and not is_off(name, raw):
        raise ConfigError(f"{location}: {REJECTED[name]}")
    if name == "feature-gates":
        for item in split_list(raw):
            gate, _, value = (word.strip() for word in item.partition("="))
            if parse_bool(f"{location}: {gate}", value) and gate in _REJECTED_GATES:
                raise ConfigError(f"{location}: {gate}: {REJECTED[_REJECTED_GATES[gate]]}")


def find_unknown_variables(environment: Mapping[str, str]) -> list[str]:
    """Returns the names of the ETCD_ variables that belong to no flag, such as misspelled ones."""
    known = {env_var_name(prefix + name) for name in (*FLAGS, *IGNORED, *REJECTED) for prefix in ("", EXPERIMENTAL)}
    return sorted(name for name in environment if name.startswith("ETCD_") and name not in known)


def parse_value(location: str, name: str, raw: str) -> Value:
    """Parses a flag's value. `location` prefixes the error message. Raises ConfigError."""
    default = FLAGS[name][0]
    if isinstance(default, bool):
        return parse_bool(location, raw)
    return parse_int(location, raw) if isinstance(default, int) else raw


def parse_flags(arguments: Sequence[str], environment: Mapping[str, str]) -> tuple[dict[str, Any], list[str]]:
    """Parses flags and variables into (values by flag name, names of the ignored flags). Raises ConfigError."""
    values: dict[str, Any] = {name: default for name, (default, _) in FLAGS.items()}
    ignored: list[str] = []

    def add(location: str, name: str, raw: str) -> None:
        if name in FLAGS:
            values[name] = parse_value(location, name, raw)
        else:
            check_unsupported(location, name, raw)
            ignored.append(name)

    if arguments and arguments[-1] == "--":  # it ends the flags
        arguments = arguments[:-1]
    given: list[tuple[str, str, str]] = []
    for name in (*FLAGS, *IGNORED, *REJECTED):
        for full in (name, EXPERIMENTAL + name):
            raw = environment.get(env_var_name(full))
            if raw and full in REMOVED:
                ignored.append(full)
            elif raw:
                given.append((env_var_name(full), full, raw))
    given += (
        (f"--{strip_experimental_prefix(full)}", full, raw) for full, raw in read_flags(arguments, _split, _is_switch)
    )
    for location, full, value in sorted(given, key=lambda flag: is_experimental(flag[1])):
        add(location, strip_experimental_prefix(full), value)
    return values, list(dict.fromkeys(ignored))


def _is_switch(full: str) -> bool:
    name = strip_experimental_prefix(full)
    return name in _SWITCHES or (name in FLAGS and isinstance(FLAGS[name][0], bool))


def _split(argument: str) -> tuple[str, str | None]:
    flag, equals, value = argument.partition("=")
    full = flag.removeprefix("-").removeprefix("-")
    name = strip_experimental_prefix(full)
    if not flag.startswith("-") or not name:
        raise ConfigError(f'"{argument}" is not a flag; see kvcluster serve --help')
    if name not in FLAGS and name not in IGNORED and name not in REJECTED:
        raise ConfigError(f"unknown flag --{name}; see kvcluster serve --help-all")
    return full, value if equals else None


def help_text(*, shows_all: bool) -> str:
    """Returns the output of --help, or of --help-all."""
    lines = [
        "Usage: kvcluster serve [flags]",
        "",
        "Run one member of an etcd-compatible store. It accepts etcd's flags, and keeps",
        "its data in NAME.kvcluster by default. A flag can also be set by an",
        "environment variable: --listen-client-urls by ETCD_LISTEN_CLIENT_URLS.",
        *format_flags(FLAGS, SERVE, IGNORED, REJECTED, shows_all=shows_all),
    ]
    return "\n".join(lines)
