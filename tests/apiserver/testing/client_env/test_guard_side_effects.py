"""The guard of the user's own clusters blocks those clusters, and nothing else."""

import json
import os
import pickle
import socket
from socket import getaddrinfo

import pytest

from apiserver import LocalCluster


def test_guarded_functions_can_be_pickled():
    with LocalCluster(nodes=0) as kube, kube.env():
        for function in (os.system, os.execve, socket.getaddrinfo, getaddrinfo, socket.socket.connect):
            assert pickle.loads(pickle.dumps(function)) is function


@pytest.mark.parametrize(
    "request_for",
    [
        lambda host: b"CONNECT %b:6443 HTTP/1.1\r\n\r\n" % host,
        lambda host: b"GET http://%b:6443/version HTTP/1.1\r\n\r\n" % host,
        lambda host: b"\x05\x01\x00\x03%c%b%b" % (len(host), host, (6443).to_bytes(2)),
    ],
    ids=["tunnel", "plain", "socks5"],
)
def test_the_proxy_of_an_own_cluster_serves_other_hosts(request_for, tmp_path, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        cluster = {"server": "https://staging.example:6443", "proxy-url": f"http://127.0.0.1:{proxy.getsockname()[1]}"}
        (tmp_path / "config").write_text(json.dumps({"clusters": [{"name": "staging", "cluster": cluster}]}))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
        with LocalCluster(nodes=0) as kube, kube.env(), socket.create_connection(proxy.getsockname()) as client:
            with pytest.raises(RuntimeError, match="blocked a connection to staging.example:6443"):
                client.sendall(request_for(b"staging.example"))
            client.sendall(request_for(b"charts.example"))
            with proxy.accept()[0] as accepted:
                assert accepted.recv(100) == request_for(b"charts.example")
