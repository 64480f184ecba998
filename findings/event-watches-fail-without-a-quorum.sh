#!/bin/sh
# When etcd loses its quorum, kube-apiserver ends a watch of ConfigMaps without an error, and rejects the next one with 429. A watch
# of Events instead gets an ERROR event with the code 500, because Events have no watch cache.
#
# Guess: all watches end without an error, and new ones get 429.
# Seen with kube-apiserver 1.34.3 on etcd 3.4.16 and 3.5.30: "Internal error occurred: etcdserver: no leader" for Events only.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge, curl and Python 3.
set -eu
folder=$(mktemp -d)
trap 'kill -9 $server $first $second 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
server= first= second=
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 etcd=3.4.16 > /dev/null
export PATH="$folder/programs/bin:$PATH"

set -- $(python3 -c 'import socket; s = [socket.create_server(("127.0.0.1", 0)) for _ in range(5)]; print(*(x.getsockname()[1] for x in s))')
members="a=http://127.0.0.1:$2,b=http://127.0.0.1:$4" url="https://127.0.0.1:$5"
member() {
  exec etcd --name "$1" --listen-client-urls "http://127.0.0.1:$2" --advertise-client-urls "http://127.0.0.1:$2" \
    --listen-peer-urls "http://127.0.0.1:$3" --initial-advertise-peer-urls "http://127.0.0.1:$3" \
    --initial-cluster "$members" > "$1.log" 2>&1
}
member a "$1" "$2" &
first=$!
member b "$3" "$4" &
second=$!
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'secret,admin,admin,"system:masters"' > tokens.csv
kube-apiserver --etcd-servers "http://127.0.0.1:$1" --bind-address 127.0.0.1 --secure-port "$5" --cert-dir certificates \
  --token-auth-file tokens.csv --service-account-issuer https://kubernetes.default.svc \
  --advertise-address 192.0.2.1 --feature-gates WatchList=false \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
get() { curl --silent --insecure --noproxy '*' --max-time 120 --header 'Authorization: Bearer secret' "$url$1"; }
until [ "$(get /readyz)" = ok ]; do kill -0 $server; sleep 1; done

get '/api/v1/namespaces/default/events?watch=1' > events &
events=$!
get '/api/v1/namespaces/default/configmaps?watch=1' > configmaps &
configmaps=$!
sleep 3
kill -9 $second
wait $events
wait $configmaps
sleep 2
get '/api/v1/namespaces/default/configmaps?watch=1' > again
head -n 20 events configmaps again
grep -q '"type":"ERROR".*etcdserver: no leader.*"code":500' events
[ ! -s configmaps ]
grep -q '"code": *429' again
