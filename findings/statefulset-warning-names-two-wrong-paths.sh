#!/bin/sh
# kube-apiserver's warning about a StatefulSet's claim template names one field path in a create and another in an update, and the
# object has neither: the create leaves `spec` out, and the update spells it `Spec`.
#
# Guess: the warning has the same path in both requests, and an update repeats it only if the spec has changed.
# Seen with kube-apiserver 1.34.3, for `storage: 100m`: `spec.volumeClaimTemplates[0].resources.requests[storage]` in the create, and
# `spec.volumeClaimTemplates[0].Spec.resources.requests[storage]` in an update that only adds a label.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge, and Python 3.
set -eu
directory=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
server= store=
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
export PATH="$directory/programs/bin:$PATH" KUBECONFIG="$directory/kubeconfig"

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
  --advertise-address 192.0.2.1 \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
cat > kubeconfig <<YAML
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://127.0.0.1:$3", insecure-skip-tls-verify: true}}], users: [{name: u, user: {token: secret}}]}
YAML
until kubectl get namespace default > /dev/null 2>&1; do sleep 1; done

kubectl create --filename - 2> warnings <<'YAML'
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: db}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100m}}}
YAML
kubectl label statefulset db tier=data 2>> warnings
sed -n 's/^Warning: \(.*\): fractional byte value.*/\1/p' warnings | tee seen
diff - seen <<'PATHS'
spec.volumeClaimTemplates[0].resources.requests[storage]
spec.volumeClaimTemplates[0].Spec.resources.requests[storage]
PATHS
