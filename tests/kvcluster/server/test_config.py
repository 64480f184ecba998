"""The server's configuration: defaults, URLs, members, and errors that name the wrong flag."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

import pytest

from kvcluster.config import Address, ServerConfig, parse_initial_cluster, parse_url
from kvcluster.errors import ConfigError
from kvcluster.server import build_member_config

TWO = "a=http://127.0.0.1:1,b=http://127.0.0.1:2"
A = {"name": "a", "initial_advertise_peer_urls": ("http://127.0.0.1:1",), "listen_peer_urls": ("http://127.0.0.1:1",)}


def test_defaults_are_etcds_and_listen_only_on_loopback():
    config = ServerConfig()
    config.validate()
    assert config.listen_client_urls == ("http://127.0.0.1:2379",)
    assert config.listen_peer_urls == ("http://127.0.0.1:2380",)
    assert (config.heartbeat_interval, config.election_timeout) == (100, 1000)
    assert config.max_request_bytes == 1_572_864
    assert config.members() == {"default": ("http://127.0.0.1:2380",)}


def test_members_derive_the_same_ids_from_the_initial_cluster():
    config = ServerConfig(initial_cluster=TWO, **A)
    config.validate()
    member = build_member_config(config, ("http://127.0.0.1:9",), 5)
    other = build_member_config(
        ServerConfig(initial_cluster=TWO, **{**A, "name": "b", "initial_advertise_peer_urls": ("http://127.0.0.1:2",)}),
        (),
        6,
    )
    assert member.cluster_id == other.cluster_id
    assert member.id != other.id
    assert [record.id for record in member.members] == [record.id for record in other.members]
    assert (member.record.name, member.record.client_urls) == ("a", ("http://127.0.0.1:9",))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"listen_client_urls": ()}, "--listen-client-urls: at least one URL is needed"),
        (
            {"listen_client_urls": ("127.0.0.1:2379",)},
            '--listen-client-urls: "127.0.0.1:2379" is not of the form http://HOST:PORT',
        ),
        (
            {"listen_client_urls": ("https://127.0.0.1:1",)},
            "--listen-client-urls: https://127.0.0.1:1 needs --cert-file",
        ),
        (
            {"listen_client_urls": ("unix://",)},
            '--listen-client-urls: "unix://" has no socket path; expected unix:///PATH',
        ),
        ({"listen_peer_urls": ("unix:///x",)}, '--listen-peer-urls: "unix:///x" is not of the form http://HOST:PORT'),
        ({"listen_client_urls": ("unix:///x",), "transport": "grpcio"}, "does not support Unix sockets; use native"),
        ({"listen_metrics_urls": ("http://127.0.0.1:1",), "transport": "grpcio"}, "not support --listen-metrics-urls"),
        ({"listen_client_http_urls": ("http://127.0.0.1:1",), "transport": "grpcio"}, "not support --listen-client-h"),
        ({"listen_peer_urls": ("http://127.0.0.1:99999",)}, "--listen-peer-urls: "),
        ({"advertise_client_urls": ("http://x",)}, "--advertise-client-urls: "),
        ({"initial_cluster": "nonsense"}, '--initial-cluster: "nonsense" is not of the form NAME=URL'),
        ({"initial_cluster": TWO}, '--initial-cluster: does not contain this server\'s --name "default"'),
        ({"initial_cluster": TWO, "name": "a"}, "--initial-cluster: a has http://127.0.0.1:1, but"),
        ({**A, "initial_cluster": "a=http://127.0.0.1:1,b=http://127.0.0.1:1"}, "a and b have the same URL"),
        ({**A, "initial_cluster": TWO, "listen_peer_urls": ("http://127.0.0.1:0",)}, "--listen-peer-urls: port 0"),
        ({"initial_cluster_state": "existing"}, "--initial-cluster-state: existing needs the other members"),
        ({"heartbeat_interval": 0}, "--heartbeat-interval: 0 is not between"),
        ({"heartbeat_interval": 300}, "--election-timeout: 1000 ms must be at least 5 times --heartbeat-interval"),
        ({"election_timeout": 60_000}, "--election-timeout: 60000 ms is more than 50000"),
        ({"snapshot_catchup_entries": -1}, "--snapshot-catchup-entries: -1 must not be negative"),
        ({"snapshot_count": 0}, "--snapshot-count: 0 must be at least 1"),
        ({"max_request_bytes": -1}, "--max-request-bytes: -1 must be at least 1"),
        ({"max_txn_ops": -1}, "--max-txn-ops: -1 must not be negative"),
        ({"max_concurrent_streams": -1}, "--max-concurrent-streams: -1 is not between 0 and"),
        ({"watch_progress_notify_interval_s": 0.0}, "--watch-progress-notify-interval: must be at least 100ms"),
        ({"watch_progress_notify_interval_s": float("inf")}, "--watch-progress-notify-interval: must be finite"),
        ({"transport": "quic"}, '--transport: "quic" is not one of native, grpcio'),
        ({"auto_compaction_retention": "soon"}, '--auto-compaction-retention: "soon" is not a duration'),
    ],
)
def test_errors_name_the_flag(fields: dict[str, Any], message: str):
    with pytest.raises(ConfigError) as raised:
        ServerConfig(**fields).validate()
    assert message in str(raised.value)


@pytest.mark.parametrize("url", ["http://127.0.0.1:1/", "http://127.0.\t0.1:1", "http://a b:1", "unix://a\nb"])
def test_every_flag_rejects_the_urls_that_etcd_rejects(url: str):
    values: dict[str, Any] = {field.name: (url,) for field in fields(ServerConfig) if field.name.endswith("_urls")}
    values["initial_cluster"] = f"default=http://127.0.0.1:2380,other={url}"
    for name, value in values.items():
        with pytest.raises(ConfigError, match=f"--{name.replace('_', '-')}: "):
            ServerConfig(**{name: value}).validate()


@pytest.mark.parametrize("kind", ["peer", "client", "client_http", "metrics"])
def test_a_member_listens_on_no_name_except_localhost(kind: str):
    ServerConfig(**{f"listen_{kind}_urls": ("http://localhost:1", "http://[::]:2")}).validate()
    with pytest.raises(ConfigError, match="expected IP in URL for binding"):
        ServerConfig(**{f"listen_{kind}_urls": ("http://etcd-0:1",)}).validate()


def test_parse_url():
    assert parse_url("x", "http://[fe80::1%25eth0]:1") == Address("fe80::1%eth0", 1)
    assert parse_url("x", "http://[::1]:2379") == Address("::1", 2379)
    assert parse_url("x", "http://localhost:0/") == Address("localhost", 0)
    urls = ("", "http://", "http://:1", "http://a:-1", "http://a:b", "ftp://a:1", "http://a:1/path", "unix://a:1")
    for url in (*urls, "http://[::1:2379"):
        with pytest.raises(ConfigError, match="--x: "):
            parse_url("x", url)


def test_parse_initial_cluster_with_two_urls_of_a_member():
    members = parse_initial_cluster("a=http://h:1, b=http://h:2,a=http://h:3")
    assert members == {"a": ("http://h:1", "http://h:3"), "b": ("http://h:2",)}
