"""Reads --config-file, in etcd's YAML format. Keys are the names of the flags; TLS settings have two sections.

name: m0
listen-client-urls: https://127.0.0.1:2379
client-transport-security:
  cert-file: server.crt
  key-file: server.key
  client-cert-auth: true

Upstream: server/embed/config.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from kvcluster.cli.flags import FLAGS, IGNORED, OFF, REJECTED, canonical, is_experimental, parse_value
from kvcluster.errors import ConfigError
from kvcluster.process.user_files import read_text_file

_OF_BOTH = (
    "cert-file", "key-file", "client-cert-file", "client-key-file", "trusted-ca-file", "client-cert-auth", "auto-tls",
)  # fmt: skip
_SECTIONS = {
    "client-transport-security": {
        **{key: key for key in _OF_BOTH},
        "crl-file": "client-crl-file",
        "allowed-cn": "peer-cert-allowed-cn",  # clients have no flag for it; both are rejected
        "allowed-hostname": "client-cert-allowed-hostname",
    },
    "peer-transport-security": {
        **{key: f"peer-{key}" for key in (*_OF_BOTH, "crl-file", "skip-client-san-verification")},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
    },
}
"""The keys of each section, and their flags."""


def read_config_file(path: str) -> tuple[dict[str, Any], list[str]]:
    """Like flags.parse_flags, but from a file. Raises ConfigError, which names the file and the key."""
    import yaml

    try:
        document = yaml.safe_load(read_text_file(path))
    except OSError as error:
        raise ConfigError(f"--config-file: cannot read {path}: {error.strerror}") from error
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        raise ConfigError(f"--config-file: {path} is not valid YAML: {' '.join(str(error).split())}") from error
    if document is None:
        document = {}
    if not isinstance(document, dict):
        raise ConfigError(f"--config-file: {path} must contain keys and values")
    found: dict[str, Any] = {name: default for name, (default, _) in FLAGS.items()}
    ignored: list[str] = []
    for where, name, value in _settings(path, document):
        if name in REJECTED:
            if _text(where, value) not in OFF:
                raise ConfigError(f"{where}: {REJECTED[name]}")
        elif name in IGNORED:
            ignored.append(name)
        elif name in FLAGS and name != "config-file":
            is_nanoseconds = name == "watch-progress-notify-interval" and isinstance(value, int)  # as in etcd's files
            found[name] = parse_value(where, name, f"{value}ns" if is_nanoseconds else _text(where, value))
        else:
            raise ConfigError(f"{where}: unknown key")
    return found, ignored


def _settings(path: str, document: dict[Any, Any]) -> Iterator[tuple[str, str, Any]]:
    """Yields (location, flag name, value) for each setting, including those in sections. Raises ConfigError."""
    for key, value in sorted(document.items(), key=lambda item: is_experimental(str(item[0]))):
        where = f"{path}: {key}"
        if key not in _SECTIONS:
            yield where, canonical(str(key)), value
        elif not isinstance(value, dict):
            raise ConfigError(f"{where}: expected keys and values")
        else:
            for inner, setting in value.items():
                yield f"{where}.{inner}", _SECTIONS[key].get(inner, ""), setting


def _text(where: str, value: Any) -> str:
    """A scalar in the form of a flag's value; lists are joined by commas."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list) and all(isinstance(item, str | int) for item in value):
        return ",".join(map(str, value))
    if isinstance(value, str | int | float) or value is None:
        return "" if value is None else str(value)
    raise ConfigError(f"{where}: expected a single value, not {type(value).__name__}")
