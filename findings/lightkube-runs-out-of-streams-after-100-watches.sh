#!/bin/sh
# With http2=True, a lightkube client that has stopped 100 watches, one after the other, raises an error for each further request.
# Stopping a watch does not reset its stream, so the streams add up to kube-apiserver's limit, and no second connection is opened.
#
# Guess: a watch that is stopped frees its stream, and at the limit a client waits or opens another connection, as client-go does.
# Seen with lightkube 1.0.2 (httpcore2 2.18.2) and kube-apiserver 1.34.3: the 101st watch, and a get after it, raise
# LocalProtocolError('Max outbound streams is 100, 100 open'). Over HTTP/1.1 the same code works.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge.
set -eu
directory=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
server= store=
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
PATH=$directory/programs/bin:$PATH

port=$(python3 -c 'import socket; s = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]; print(*(x.getsockname()[1] for x in s))')
set -- $port
etcd --data-dir store --listen-client-urls "http://127.0.0.1:$1" --advertise-client-urls "http://127.0.0.1:$1" \
  --listen-peer-urls "http://127.0.0.1:$2" --initial-advertise-peer-urls "http://127.0.0.1:$2" \
  --initial-cluster "default=http://127.0.0.1:$2" > etcd.log 2>&1 &
store=$!
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'secret,admin,admin,"system:masters"' > tokens.csv
kube-apiserver --etcd-servers "http://127.0.0.1:$1" --bind-address 127.0.0.1 --secure-port "$3" --cert-dir certificates \
  --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
kubectl() { command kubectl --kubeconfig /dev/null --cache-dir cache --server "https://127.0.0.1:$port" --insecure-skip-tls-verify --token secret "$@"; }
port=$3
until kubectl get --raw /readyz > /dev/null 2>&1; do kill -0 $server; sleep 1; done
cat > kubeconfig <<YAML
{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin}}],
 clusters: [{name: test, cluster: {server: "https://127.0.0.1:$port", certificate-authority: $directory/certificates/apiserver.crt}}],
 users: [{name: admin, user: {token: secret}}]}
YAML
python3 -m venv venv
venv/bin/pip install --quiet lightkube==1.0.2 httpx2==2.18.2 httpcore2==2.18.2 h2==4.4.1

venv/bin/python - <<'PYTHON'
import asyncio

from httpx2 import LocalProtocolError
from lightkube import AsyncClient, KubeConfig
from lightkube.resources.core_v1 import Namespace


async def list_errors(http2):
    client = AsyncClient(KubeConfig.from_file("kubeconfig"), http2=http2)
    errors = []
    for number in range(1, 102):
        events = client.watch(Namespace, fields={"metadata.name": "default"}, resource_version="0")
        try:
            await anext(events)
        except LocalProtocolError as error:
            errors.append(f"watch {number}: {error}")
        await events.aclose()
        await asyncio.sleep(0.01)  # lets asyncio close lightkube's inner generator
    try:
        await client.get(Namespace, "default")
    except LocalProtocolError as error:
        errors.append(f"get: {error}")
    print(f"http2={http2}: {errors}")
    return errors


FULL = "Max outbound streams is 100, 100 open"
assert asyncio.run(list_errors(http2=False)) == []
assert asyncio.run(list_errors(http2=True)) == [f"watch 101: {FULL}", f"get: {FULL}"]
PYTHON
