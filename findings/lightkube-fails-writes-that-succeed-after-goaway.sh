#!/bin/sh
# With http2=True, lightkube raises an error for a request that the server has carried out, if the server sends a graceful GOAWAY
# before the response. kube-apiserver does that when it shuts down, and for a share of all requests with --goaway-chance.
#
# Guess: a graceful GOAWAY affects only later requests, as RFC 9113 says, and as in client-go.
# Seen with lightkube 1.0.2 (httpcore2 2.18.2) and kube-apiserver 1.34.3: about 2 % of the creations raise
# RemoteProtocolError(<ConnectionTerminated error_code:0, ...>), and all of their objects exist. Over HTTP/1.1 none fails.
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
  --token-auth-file tokens.csv --authorization-mode RBAC --goaway-chance 0.02 --service-account-issuer https://kubernetes.default.svc \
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
from httpx2 import ProtocolError
from lightkube import Client, KubeConfig
from lightkube.resources.core_v1 import ConfigMap

COUNT = 600  # the chance that none of them gets a GOAWAY is 5 in a million
config = KubeConfig.from_file("kubeconfig")
for http2 in (False, True):
    client = Client(config, http2=http2)
    errors = {}
    for number in range(COUNT):
        name = f"{http2}-{number}".lower()
        try:
            client.create(ConfigMap.from_dict({"metadata": {"name": name}}))
        except ProtocolError as error:
            errors[name] = error
    existing = {config_map.metadata.name for config_map in Client(config).list(ConfigMap)}
    print(f"http2={http2}: {len(errors)} of {COUNT} creations fail, and {len(existing & set(errors))} of those objects exist")
    assert bool(errors) == http2 and existing >= set(errors)
print(repr(errors.popitem()[1]))
PYTHON
