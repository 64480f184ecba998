#!/bin/sh
# @kubernetes/client-node negotiates HTTP/2, but opens a new TLS connection for each request, even for requests of one API object
# that follow each other. So it never meets the limit of streams or a GOAWAY, and each request costs a handshake.
#
# Guess: the requests of a client share one connection, and a second one is opened at the limit of 100 streams.
# Seen with @kubernetes/client-node 2.0.1 (undici 8.14.1) and kube-apiserver 1.34.3: 20 requests, 20 connections with h2.
# Needs micromamba, which installs kube-apiserver, etcd and Node.js from conda-forge.
set -eu
directory=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
server= store=
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 nodejs=24 > /dev/null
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
npm install --silent --no-fund --no-audit --prefix . @kubernetes/client-node@2.0.1 undici@8.14.1

cat > count.mjs <<'JAVASCRIPT'
import { subscribe } from 'node:diagnostics_channel';
import { CoreV1Api, KubeConfig } from '@kubernetes/client-node';

const protocols = [];
subscribe('undici:client:connected', ({ socket }) => protocols.push(socket.alpnProtocol));
const config = new KubeConfig();
config.loadFromFile('kubeconfig');
const core = config.makeApiClient(CoreV1Api);
for (let count = 0; count < 20; count++) {
  await core.listNamespace();
}
console.log(`20 requests, ${protocols.length} connections with ${[...new Set(protocols)]}`);
JAVASCRIPT
node count.mjs | tee seen
grep -qx '20 requests, 20 connections with h2' seen
