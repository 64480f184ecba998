#!/bin/sh
# A repeated server-side apply of the same Secret gets a new resourceVersion if another field manager has applied in between.
# The content of the Secret stays the same.
#
# Guess: an apply that changes no field is never stored.
# Seen with kube-apiserver 1.34.3: with `stringData`, the order of managedFields changes from "one two" to "two one", and the
# resourceVersion rises. A further apply keeps that order, and is not stored. With `data`, neither apply is stored.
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
  --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
kubectl() { command kubectl --kubeconfig /dev/null --cache-dir cache --server "https://127.0.0.1:$port" --insecure-skip-tls-verify --token secret "$@"; }
port=$3
until kubectl get --raw /readyz > /dev/null 2>&1; do sleep 1; done

# Prints the resourceVersion and the field managers. The arguments are the name, the field manager and the content.
apply() {
  sleep 1  # the times in managedFields are whole seconds
  printf 'apiVersion: v1\nkind: Secret\nmetadata: {name: %s}\n%s\n' "$1" "$3" |
    kubectl apply --server-side --field-manager "$2" -f - -o 'jsonpath={.metadata.resourceVersion} {.metadata.managedFields[*].manager}'
}

apply plain one 'stringData: {a: x}' > /dev/null
before=$(apply plain two 'data: {b: eA==}')
after=$(apply plain one 'stringData: {a: x}')
echo "before: $before; after: $after"
[ "${before#* }" = 'one two' ]
[ "${after#* }" = 'two one' ]
[ "${after%% *}" != "${before%% *}" ]
[ "$(apply plain one 'stringData: {a: x}')" = "$after" ]
[ "$(kubectl get secret plain -o 'jsonpath={.data}')" = '{"a":"eA==","b":"eA=="}' ]

apply encoded one 'data: {a: eA==}' > /dev/null
before=$(apply encoded two 'data: {b: eA==}')
[ "$(apply encoded one 'data: {a: eA==}')" = "$before" ]
[ "$(apply encoded one 'data: {a: eA==}')" = "$before" ]
