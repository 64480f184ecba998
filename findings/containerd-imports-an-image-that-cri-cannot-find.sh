#!/bin/sh
# `ctr images import` accepts an OCI archive whose image is named "web:1", and lists the image. But CRI, through which the kubelet
# asks, does not find it, neither as "web:1" nor by its full name. With the same name in an archive of Docker's format, it does.
#
# Guess: the format of the archive makes no difference.
# Seen with containerd 1.6.20 and buildah 1.28.2: ctr completes the name only for Docker's format, and CRI looks only for complete names.
# Needs Debian 12 with the libraries of buildah, and root.
set -eu
directory=$(mktemp -d)
daemon=
trap 'kill $daemon 2> /dev/null || true; wait; rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq 'containerd=1.6.20*' 'buildah=1.28.2*' 2> /dev/null
for package in *.deb; do dpkg -x "$package" unpacked; done
export PATH="$directory/unpacked/usr/bin:$PATH"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check grpcio==1.76.0

cat > config.toml <<TOML
version = 2
root = "$directory/root"
state = "$directory/state"
grpc.address = "$directory/socket"
plugins."io.containerd.internal.v1.opt".path = "$directory/opt"
plugins."io.containerd.grpc.v1.cri".cni.conf_dir = "$directory/cni"
TOML
containerd --config config.toml > log 2>&1 &
daemon=$!
until grep -q 'successfully booted' log; do kill -0 $daemon; sleep 0.2; done

storage="--root $directory/images --runroot $directory/run --storage-driver vfs"
for format in oci docker; do
  echo $format > content
  container=$(buildah $storage from scratch)
  buildah $storage copy --quiet "$container" content /content
  buildah $storage commit --quiet "$container" "$format-archive:$format.tar:$format:1" > /dev/null
  ctr --address "$directory/socket" --namespace k8s.io images import --snapshotter native $format.tar > /dev/null
done
sleep 2  # CRI learns of images through events

cat > ask.py <<'PYTHON'
import sys
import grpc

def field_1(content):
    return b"\x0a" + bytes([len(content)]) + content

channel = grpc.insecure_channel(f"unix:{sys.argv[1]}", options=[("grpc.default_authority", "localhost")])
image_status = channel.unary_unary("/runtime.v1.ImageService/ImageStatus")
for name in ("docker:1", "oci:1", "docker.io/library/oci:1"):
    print(name, "found" if image_status(field_1(field_1(name.encode()))) else "not found")
PYTHON
{
  ctr --address "$directory/socket" --namespace k8s.io images list --quiet | grep -v '^sha256:'
  env/bin/python ask.py "$directory/socket"
} | tee seen
[ "$(cat seen)" = "docker.io/library/docker:1
oci:1
docker:1 found
oci:1 not found
docker.io/library/oci:1 not found" ]
