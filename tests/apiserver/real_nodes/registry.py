"""A registry that is set up as the public ones are: with TLS, a token server, and images for several platforms."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import ssl
import subprocess
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import jwt

from apiserver.real_nodes.runtimes.requirements import find_busybox
from kvcluster.support.process.architecture import architecture
from kvcluster.support.security.pki import issue_serving, make_ca
from tests.helpers.ports import free_ports
from tests.helpers.processes import run_process

HOST = "127.1"
"""The C library resolves this to 127.0.0.1. containerd takes it for a remote host, so it uses its proxy and verifies TLS."""
AUTHORITY = make_ca("registry")
USER, PASSWORD = "ada", "secret"
REPOSITORIES = ("public", "private")
"""Only the first one can be pulled without the password."""
_OCI = "application/vnd.oci.image"
_YEAR_2100 = 4_102_444_800


def write_multi_platform_image(file: Path, name: str) -> None:
    """Writes an OCI archive whose images print their architectures. The host's image is neither the first nor the last."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add_blob(kind: str, content: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(content).hexdigest()
        files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": f"{_OCI}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    def add_document(kind: str, **fields: Any) -> dict[str, Any]:
        return add_blob(kind, json.dumps({"schemaVersion": 2, "mediaType": f"{_OCI}.{kind}", **fields}).encode())

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.add(str(find_busybox()), "busybox")
    layer = add_blob("layer.v1.tar", packed.getvalue())

    manifests = []
    for machine in ("s390x", architecture(), "ppc64le"):
        platform = {"os": "linux", "architecture": machine}
        rootfs = {"type": "layers", "diff_ids": [layer["digest"]]}
        settings = {**platform, "rootfs": rootfs, "config": {"Cmd": ["/busybox", "echo", machine]}}
        config = add_blob("config.v1+json", json.dumps(settings).encode())
        manifests.append({**add_document("manifest.v1+json", config=config, layers=[layer]), "platform": platform})
    index = add_document("index.v1+json", manifests=manifests)
    index["annotations"] = {"io.containerd.image.name": name}
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [index]}).encode()

    with tarfile.open(file, "w") as archive:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))


class _TokenHandler(BaseHTTPRequestHandler):
    """The token authentication of the distribution project."""

    def do_GET(self) -> None:
        credentials = self.headers.get("Authorization")
        if credentials is None:
            token = _sign_token(REPOSITORIES[:1], ["pull"])
        elif credentials == "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode():
            token = _sign_token(REPOSITORIES, ["pull"])
        else:
            self.send_error(401)
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"token": token}).encode())

    def do_POST(self) -> None:
        """Rejects OAuth 2, which containerd tries first if it has a password."""
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_error(404)


def _sign_token(repositories: tuple[str, ...], actions: list[str]) -> str:
    access = [{"type": "repository", "name": name, "actions": actions} for name in repositories]
    claims = {"iss": "tests", "aud": "registry", "exp": _YEAR_2100, "access": access}
    certificate = base64.b64encode(ssl.PEM_cert_to_DER_cert(AUTHORITY.certificate.decode())).decode()
    return jwt.encode(claims, jwt.Key.load(AUTHORITY.key, "ES256"), "ES256", headers={"x5c": [certificate]})


@contextmanager
def _serve_tokens(key_pair: Path) -> Iterator[str]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(key_pair)
    with ThreadingHTTPServer(("127.0.0.1", 0), _TokenHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"https://{HOST}:{server.server_port}/token"
        finally:
            server.shutdown()


def _push(file: Path, port: int, repository: str) -> None:
    """Pushes an archive of `write_multi_platform_image` with the tag 1. Each of its blobs follows those that it refers to."""
    context = ssl.create_default_context(cadata=AUTHORITY.certificate.decode())
    token = _sign_token(REPOSITORIES, ["pull", "push"])
    url = f"https://127.0.0.1:{port}/v2/{repository}"

    def send(method: str, target: str, content: bytes = b"", media_type: str = "application/octet-stream") -> str:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": media_type}
        with urlopen(Request(target, content, headers, method=method), context=context) as response:
            return str(response.headers["Location"])

    with tarfile.open(file) as archive:
        for member in archive:
            blob = archive.extractfile(member)
            if blob is None or not member.name.startswith("blobs/"):
                continue
            content = blob.read()
            if content.startswith(b'{"schemaVersion"'):  # the index is the last one, so it keeps the tag
                send("PUT", f"{url}/manifests/1", content, json.loads(content)["mediaType"])
            else:
                upload = send("POST", f"{url}/blobs/uploads/")
                send("PUT", f"{upload}&digest=sha256:{Path(member.name).name}", content)


@contextmanager
def run_registry(directory: Path) -> Iterator[int]:
    """Runs a registry with the images public:1 and private:1, and yields its port."""
    authority, key_pair = directory / "ca.pem", directory / "server.pem"
    authority.write_bytes(AUTHORITY.certificate)
    key_pair.write_bytes(b"".join(issue_serving(AUTHORITY, [HOST, "127.0.0.1"])))
    write_multi_platform_image(directory / "image.tar", "image:1")
    (port,) = free_ports(1)

    with _serve_tokens(key_pair) as realm:
        config = {
            "version": "0.1",
            "storage": {"inmemory": {}},
            "http": {"addr": f"127.0.0.1:{port}", "tls": {"certificate": str(key_pair), "key": str(key_pair)}},
            "auth": {
                "token": {"realm": realm, "service": "registry", "issuer": "tests", "rootcertbundle": str(authority)}
            },
        }
        (directory / "config.yaml").write_text(json.dumps(config))
        command = ["docker-registry", "serve", str(directory / "config.yaml")]
        with run_process(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as registry:
            assert registry.stderr is not None
            assert any("listening on" in line for line in registry.stderr)
            threading.Thread(target=registry.stderr.read).start()  # a full pipe would block the registry
            for repository in REPOSITORIES:
                _push(directory / "image.tar", port, repository)
            yield port
