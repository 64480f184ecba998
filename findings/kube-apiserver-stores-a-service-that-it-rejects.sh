#!/bin/sh
# An update can turn a Service into one of type ExternalName with a new clusterIP. kube-apiserver accepts the update, and then rejects
# the Service that it has stored: even adding a label fails.
#
# Guess: the server accepts an unchanged object that it has stored.
# Seen with kube-apiserver 1.34.3: "spec.clusterIPs: Forbidden: may not be set for ExternalName services" for the label.
# The update has not set that field.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge.
set -eu
folder=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
server= store=
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
PATH=$folder/programs/bin:$PATH

port=$(python3 -c 'import socket; s = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]; print(*(x.getsockname()[1] for x in s))')
set -- $port
etcd --data-dir store --listen-client-urls "http://127.0.0.1:$1" --advertise-client-urls "http://127.0.0.1:$1" \
  --listen-peer-urls "http://127.0.0.1:$2" --initial-advertise-peer-urls "http://127.0.0.1:$2" \
  --initial-cluster "default=http://127.0.0.1:$2" > etcd.log 2>&1 &
store=$!
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'secret,admin,admin,"system:masters"' > tokens.csv
kube-apiserver --etcd-servers "http://127.0.0.1:$1" --bind-address 127.0.0.1 --secure-port "$3" --cert-dir certificates \
  --service-cluster-ip-range 10.96.0.0/16 \
  --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
kubectl() { command kubectl --kubeconfig /dev/null --cache-dir cache --server "https://127.0.0.1:$port" --insecure-skip-tls-verify --token secret "$@"; }
port=$3
until kubectl get --raw /readyz > /dev/null 2>&1; do sleep 1; done

kubectl create service clusterip a --tcp=80
kubectl replace -f - <<'YAML'
apiVersion: v1
kind: Service
metadata: {name: a}
spec: {type: ExternalName, externalName: example.com, clusterIP: 10.96.0.20}
YAML
kubectl label service a seen=yes 2>&1 | grep 'spec.clusterIPs: Forbidden: may not be set for ExternalName services'
