"""`apiserver serve` takes the flags of kube-apiserver, in the notation of pflag."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from apiserver.cli.serve.flags import ServeOptions, help_text, parse_flags
from apiserver.cli.serve.upstream_flags import UPSTREAM_FLAGS
from kvcluster.errors import ConfigError
from kvcluster.support.configuration.settings import settings_of


def parse(line: str) -> ServeOptions:
    return parse_flags(line.split())[0]


@pytest.mark.parametrize(
    ("line", "same"),
    [
        ("--secure-port 8443", "--secure-port=8443"),
        ("--secure_port=8443", "--secure-port=8443"),
        ("--secure-port=1 --secure-port=8443", "--secure-port=8443"),
        ("--secure-port=0x10", "--secure-port=16"),
        ("--secure-port=020", "--secure-port=16"),
        ("--allow-privileged", "--allow-privileged=T"),
        ("--no-anonymous-auth", "--anonymous-auth=false"),
        ("-v2", "--v=2"),
        ("-v=2", "--v=2"),
        ("-v 2 --", "--v=2"),
        ("--event-ttl=.5h", "--event-ttl=30m0s"),
        ("--max-requests-inflight=0", f"--max-requests-inflight={sys.maxsize}"),
        ("--etcd-prefix=custom/", "--etcd-prefix=/custom"),
        ("--authorization-mode=Node --authorization-mode RBAC", "--authorization-mode=Node,RBAC"),
        ("--disable-admission-plugins= --disable-admission-plugins=Priority", "--disable-admission-plugins=Priority"),
    ],
)
def test_notations_are_equivalent(line: str, same: str):
    assert parse(line) == parse(same) != parse("")


def test_a_repeated_flag_that_is_no_list_keeps_its_commas():
    options = parse("--service-account-issuer=a,b --service-account-issuer=c")
    assert options.server.access.service_account_issuers == ("a,b", "c")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--nonsense", "unknown flag: --nonsense"),
        ("--insecure-port=0", "unknown flag: --insecure-port"),
        ("--no-port", "unknown flag: --no-port"),
        ("-secure-port=1", "unknown shorthand flag: 's' in -secure-port=1"),
        ("--anonymous-auth false", '"false" is not a flag'),
        ("--secure-port", "--secure-port needs a value"),
        ("--secure-port=0", "--secure-port: 0 is less than 1"),
        ("--secure-port=65536", "--secure-port: 65536 is greater than 65535"),
        ("--allow-privileged=yes", 'expected true or false, not "yes"'),
        ("--bind-address=localhost", 'expected an IP address, not "localhost"'),
        ("--kubernetes-version=1.2", "--kubernetes-version: Kubernetes version '1.2' is not served"),
        ("--request-timeout=60", '"60" is not a duration'),
        ("--goaway-chance=often", 'expected a number, not "often"'),
        ("--encryption-provider-config=keys.yaml", "is not supported: there is no encryption at rest"),
        ("--enable-garbage-collector=0", "--enable-garbage-collector is not supported"),
    ],
)
def test_invalid_flags_are_reported(line: str, error: str):
    with pytest.raises(ConfigError, match=re.escape(error)):
        parse(line)


def test_ignored_flags_are_reported_and_harmless_values_are_accepted():
    line = "--profiling=false --watch-cache --audit-log-format=json --tracing-config-file= --enable-garbage-collector"
    options, ignored = parse_flags(line.split())
    assert options == parse("")
    assert list(ignored) == ["profiling", "watch-cache"]


def test_the_defaults_are_those_of_kube_apiserver_but_local():
    config = parse("").config
    assert (config.host, config.port) == ("127.0.0.1", 6443)
    assert not config.allow_privileged
    assert not config.creates_default_accounts


@pytest.mark.parametrize("line", ["--secure-port=8443", "--client-ca-file=ca.crt", "--anonymous-auth=false"])
def test_flags_that_need_tls_turn_it_on(line: str):
    assert parse(line).config.access.serves_tls


@pytest.mark.parametrize(
    ("line", "level"), [("", "warning"), ("-v2", "info"), ("-v9", "debug"), ("-v9 --log-level=error", "error")]
)
def test_verbosity_selects_the_log_level(line: str, level: str):
    assert parse(line).effective_log_level == level


def test_exactly_the_honored_flags_have_a_setting():
    honored = {name for name, flag in UPSTREAM_FLAGS.items() if flag.treatment == "honored"}
    assert honored == UPSTREAM_FLAGS.keys() & settings_of(ServeOptions).keys()


def test_help_names_every_flag():
    assert UPSTREAM_FLAGS.keys() <= set(re.findall(r"--([a-z0-9-]+)", help_text(shows_all=True)))


def test_the_documentation_has_every_flag_with_its_treatment():
    page = (Path(__file__).parents[3] / "docs" / "commands" / "apiserver-serve.md").read_text()
    rows = re.findall(r"^\| (`--.*?) \| (\w+) \| ?(.*?) \|$", page.partition("| treatment |")[2], re.MULTILINE)
    rows = [(names, treatment, reason.replace("`", "")) for names, treatment, reason in rows]
    documented = {name: row[1:] for row in rows for name in re.findall(r"`--([a-z0-9-]+)`", row[0])}
    assert documented == {name: (flag.treatment, flag.reason.replace("`", "")) for name, flag in UPSTREAM_FLAGS.items()}


@pytest.mark.integration
def test_help_loads_neither_click_nor_the_server():
    command = [sys.executable, "-X", "importtime", "-m", "apiserver", "serve", "--help"]
    run = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "--secure-port" in run.stdout
    assert not re.search(r"\| +(click|apiserver\.server)\b", run.stderr)
