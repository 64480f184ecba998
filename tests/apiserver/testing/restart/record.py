"""Records how a real kube-apiserver responds from the moment at which it accepts connections after a restart.

    python -m tests.apiserver.testing.restart.record DIRECTORY

The directory has the binaries `etcd` and `kube-apiserver`. For each probe, the recording has the different responses in the
order in which they first appeared, each with the seconds for which it was seen after the server's first response.
Use etcd 3.5.13 or later. With an older one, lists bypass the watch cache, and so never get 429.
"""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.apiserver.testing.restart.probes import OBJECTS, PROBES, RECORDING, TIMEOUT_S, Probe, connect, send_probe

PORT, STORE_PORT, PEER_PORT = 16600, 16601, 16602
ADMIN_TOKEN = "admin-token"
RESTARTS = 8
SAMPLING_S = 3.0
POLL_S = 0.05

Samples = list[tuple[float, dict[str, Any]]]


@contextmanager
def running(command: list[str], directory: str) -> Iterator[None]:
    with subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def call(method: str, path: str, body: object = None) -> Any:
    with closing(connect(PORT)) as connection:
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        connection.request(method, path, json.dumps(body), headers)
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return json.load(response)


def sample(probe: Probe, token: str) -> Samples:
    """Waits for the port to open, and then repeats a probe until it has settled. Returns the responses with their times."""
    deadline_s = time.monotonic() + TIMEOUT_S
    samples: Samples = []
    with closing(connect(PORT)) as connection:
        while connection.sock is None:
            assert time.monotonic() < deadline_s, "kube-apiserver has not started"
            time.sleep(POLL_S)
            with suppress(ConnectionRefusedError):
                connection.connect()
        while (
            not samples or time.monotonic() < samples[0][0] + SAMPLING_S or samples[-1][1]["status"] not in (200, 404)
        ):
            assert time.monotonic() < deadline_s, f"{probe} still fails"
            outcome = send_probe(connection, probe, token)
            samples.append((time.monotonic(), outcome))
            time.sleep(POLL_S)
    return samples


def summarize(restarts: list[dict[str, Samples]], name: str) -> list[dict[str, Any]]:
    """Returns the different responses to a probe. `first` and `last` count the restarts that began or ended with each."""
    kinds: dict[str, dict[str, Any]] = {}
    for restart in restarts:
        start_s = min(samples[0][0] for samples in restart.values())
        samples = restart[name]
        last_seen_s = {json.dumps(outcome): time_s - start_s for time_s, outcome in samples}
        for key, until_s in last_seen_s.items():
            kind = kinds.setdefault(key, {"response": json.loads(key), "first": 0, "last": 0, "until_s": []})
            kind["until_s"].append(round(until_s, 2))
        kinds[json.dumps(samples[0][1])]["first"] += 1
        kinds[json.dumps(samples[-1][1])]["last"] += 1
    return list(kinds.values())


def record(binaries: Path, directory: str) -> dict[str, Any]:
    store_url = f"http://127.0.0.1:{STORE_PORT}"
    store = [
        f"{binaries}/etcd",
        f"--listen-client-urls={store_url}",
        f"--advertise-client-urls={store_url}",
        f"--listen-peer-urls=http://127.0.0.1:{PEER_PORT}",
    ]
    server = [
        f"{binaries}/kube-apiserver", f"--etcd-servers={store_url}", "--bind-address=127.0.0.1", f"--secure-port={PORT}",
        "--cert-dir=certificates", "--token-auth-file=tokens.csv", "--authorization-mode=RBAC",
        "--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file=accounts.key",
        "--service-account-signing-key-file=accounts.key",
    ]  # fmt: skip
    subprocess.run(["openssl", "genrsa", "-out", "accounts.key", "2048"], cwd=directory, check=True)
    Path(directory, "tokens.csv").write_text(f"{ADMIN_TOKEN},admin,admin,system:masters\n")

    restarts = []
    with running(store, directory):
        with running(server, directory):
            sample(PROBES["admin reads readyz"], ADMIN_TOKEN)
            version = call("GET", "/version")["gitVersion"]
            for path, obj in OBJECTS.items():
                call("POST", path, obj)
            issued = call("POST", "/api/v1/namespaces/default/serviceaccounts/operator/token", {})
            tokens = {"admin": ADMIN_TOKEN, "operator": issued["status"]["token"]}
            sample(PROBES["operator lists Sites"], tokens["operator"])  # until the CRD is established
        for _ in range(RESTARTS):
            with running(server, directory), ThreadPoolExecutor(len(PROBES)) as pool:
                results = pool.map(lambda probe: sample(probe, tokens[probe.user]), PROBES.values())
                restarts.append(dict(zip(PROBES, results, strict=True)))
    return {"version": version, "probes": {name: summarize(restarts, name) for name in PROBES}}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        RECORDING.write_text(json.dumps(record(Path(sys.argv[1]).resolve(), temporary), indent=1) + "\n")
