"""The flags of `apiserver serve` and `apiserver up`, which are declared in the server's configuration."""

from __future__ import annotations

from typing import Any, Literal, get_args, get_origin

import click
import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.cli.serve.flags import parse_flags
from apiserver.config import ApiServerConfig
from kvcluster.cli.click_flags import with_flags
from kvcluster.support.configuration.settings import Setting, arguments_of, build, settings_of

SETTINGS = settings_of(ApiServerConfig)


def read(*arguments: str) -> ApiServerConfig:
    """Returns the configuration that these flags produce."""
    found: list[ApiServerConfig] = []

    @click.command()
    @with_flags("config", ApiServerConfig)
    def show(config: ApiServerConfig) -> None:
        found.append(config)

    run = CliRunner().invoke(show, arguments)
    assert run.exit_code == 0, run.stderr
    return found[0]


def test_without_flags_the_configuration_is_the_default_one():
    assert read() == ApiServerConfig()


def change(setting: Setting) -> Any:
    """Returns a non-default value, as a parser returns it."""
    if isinstance(setting.default, bool | None):
        return not setting.default
    if get_origin(setting.kind) is Literal:
        return next(value for value in get_args(setting.kind) if value != setting.default)
    if isinstance(setting.default, int) and setting.flag.codec is None:
        return setting.default + 1
    special = {
        "advertise-address": "192.0.2.1", "etcd-compaction-interval": "0", "event-ttl": "1h30m",
        "service-account-max-token-expiration": "24h", "service-node-port-range": "7-8", "observer-timeout": "5s",
        "max-requests-inflight": "0", "max-mutating-requests-inflight": "7", "goaway-chance": 0.01, "reaction-time": "0",
        "authorization-webhook-cache-authorized-ttl": "0", "authorization-webhook-cache-unauthorized-ttl": "1m",
    }  # fmt: skip
    return special.get(setting.flag.name, "a=b" if isinstance(setting.default_argument, str) else ["a=b", "-c d"])


@pytest.mark.parametrize("name", SETTINGS)
def test_up_gives_each_setting_to_the_process_of_the_server(name: str):
    required = {}
    if name.startswith("oidc-"):
        required = {"oidc-issuer-url": "https://issuer.example", "oidc-client-id": "kubernetes"}
    config = build(ApiServerConfig, required | {name: change(SETTINGS[name])})
    assert config != build(ApiServerConfig, required)
    assert read(*arguments_of(config)) == config
    assert parse_flags(["--allow-privileged", *arguments_of(config)])[0].server == config


@pytest.mark.parametrize(("text", "seconds"), [("0", 0.0), ("30s", 30.0), ("1m30s", 90.0)])
def test_the_compaction_interval_is_parsed(text: str, seconds: float):
    assert read("--etcd-compaction-interval", text).compaction_interval_s == seconds


@pytest.mark.parametrize(
    ("flag", "text"),
    [
        *(("--etcd-compaction-interval", text) for text in ("", "soon", "5", "-1m")),
        ("--event-ttl", "0"),
        ("--event-ttl", "500ms"),
        ("--service-node-port-range", "30000"),
        ("--service-node-port-range", "9-1"),
        ("--max-events", "0"),
    ],
)
def test_an_invalid_value_is_rejected(flag: str, text: str):
    for command in (["serve", "--etcd-servers", "http://127.0.0.1:1"], ["up"]):
        run = CliRunner().invoke(app, [*command, f"{flag}={text}"])
        assert run.exit_code == 2
        assert flag in run.stderr
