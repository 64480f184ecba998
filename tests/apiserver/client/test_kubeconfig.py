"""Kubeconfig files: which settings are read, and the messages for invalid files."""

from __future__ import annotations

import base64

import pytest
import yaml

from apiserver.client import HttpTransport, KubeconfigError, load_kubeconfig


def write_kubeconfig(path, *, cluster=None, user=None, **fields):
    document = {
        "kind": "Config",
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u", "namespace": "team"}}],
        "clusters": [{"name": "k", "cluster": cluster or {"server": "http://127.0.0.1:1/"}}],
        "users": [{"name": "u", "user": user or {}}],
        **fields,
    }
    path.write_text(yaml.safe_dump(document))
    return path


def test_server_token_and_namespace_are_read(tmp_path):
    (tmp_path / "token").write_text("from a file\n")
    config = load_kubeconfig(write_kubeconfig(tmp_path / "k", user={"tokenFile": "token"}))
    assert config[:4] == ("http://127.0.0.1:1", "from a file", None, "team") and not config.authority
    assert HttpTransport.from_kubeconfig(config).url == "http://127.0.0.1:1"


def test_exec_plugin_supplies_the_token(tmp_path):
    """The plugin's command is relative to the file, and gets the request in the environment."""
    plugin = tmp_path / "plugin"
    plugin.write_text(
        "#!/bin/sh\n"
        """echo "$KUBERNETES_EXEC_INFO" | grep -q '"client.authentication.k8s.io/v1"' || exit 3\n"""
        """echo '{"kind":"ExecCredential","status":{"token":"'$1$REGION'"}}'\n"""
    )
    plugin.chmod(0o700)
    settings = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "./plugin",
        "args": ["token-"],
        "env": [{"name": "REGION", "value": "north"}],
    }
    assert load_kubeconfig(write_kubeconfig(tmp_path / "k", user={"exec": settings})).token == "token-north"


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"current-context": "x"}, "no context named 'x'; there are: c"),
        ({"current-context": ""}, "no current-context; there are: c"),
        ({"clusters": []}, "no cluster named 'k'; there are: none"),
        ({"cluster": {"server": "127.0.0.1"}}, "server '127.0.0.1' is not an http:// or https:// URL"),
        ({"user": {"exec": {"command": "./absent"}}}, "absent: No such file"),
        ({"user": {"exec": {"command": "false"}}}, "exec: false failed (exit code 1)"),
        ({"user": {"exec": {"command": "true"}}}, "true did not print an ExecCredential"),
        ({"user": {"auth-provider": {"name": "gcp"}}}, "auth-provider is not supported"),
        ({"user": {"token": "t", "as": "jane"}}, "as is not supported"),
        ({"user": {"tokenFile": "absent"}}, "tokenFile absent: No such file"),
        ({"kind": "Pod"}, "not a kubeconfig"),
        (
            {"cluster": {"server": "https://h", "certificate-authority-data": "%%"}},
            "certificate-authority-data is not base64",
        ),
        (
            {"cluster": {"server": "https://h", "certificate-authority-data": base64.b64encode(b"x").decode()}},
            "certificate-authority is not a PEM certificate",
        ),
        (
            {"cluster": {"server": "https://h"}, "user": {"client-certificate-data": "eA=="}},
            "client-key is missing",
        ),
        (
            {
                "cluster": {"server": "https://h"},
                "user": {"client-certificate-data": "eA==", "client-key-data": "eA=="},
            },
            "cannot load client-certificate",
        ),
    ],
)
def test_the_error_for_an_invalid_kubeconfig_names_file_and_field(tmp_path, fields, message):
    with pytest.raises(KubeconfigError) as rejected:
        load_kubeconfig(write_kubeconfig(tmp_path / "k", **fields))
    assert message in str(rejected.value) and str(tmp_path / "k") in str(rejected.value)


def test_only_the_given_path_is_read(tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(write_kubeconfig(tmp_path / "mine")))
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(KubeconfigError, match="a kubeconfig path is required"):
        load_kubeconfig("")
    with pytest.raises(KubeconfigError, match="No such file"):
        load_kubeconfig(tmp_path / "other")


def test_an_empty_file_is_a_kubeconfig_without_clusters(tmp_path):
    (tmp_path / "k").write_text("")
    with pytest.raises(KubeconfigError, match="no current-context; there are: none"):
        load_kubeconfig(tmp_path / "k")
