#!/bin/sh
# `podman save web shop` succeeds, but writes only the image web, under both names. After the archive is loaded, for example
# with `kind load image-archive`, the name shop runs the image web. `--multi-image-archive` avoids that.
#
# Guess: the archive contains both images, as that of `docker save web shop` does.
# Seen with podman 4.3.1: after saving and loading, both names have the label "web".
# Needs Debian 12 with the libraries of podman, and root.
set -eu
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq 'podman=4.3.1*' conmon runc 2> /dev/null
for package in *.deb; do dpkg -x "$package" unpacked; done
podman() {
  unpacked/usr/bin/podman --root "$directory/root" --runroot "$directory/run" --storage-driver vfs \
    --conmon "$directory/unpacked/usr/bin/conmon" --runtime "$directory/unpacked/usr/sbin/runc" "$@"
}

for name in web shop; do
  echo $name > content
  tar -cf layer.tar content
  podman import --quiet --change "LABEL app=$name" layer.tar localhost/$name:1 > /dev/null
done
podman save --quiet --output both.tar web:1 shop:1
podman rmi --all > /dev/null
podman load --quiet --input both.tar > /dev/null

for name in web shop; do
  echo "$name is $(podman image inspect --format '{{.Labels.app}}' $name:1)"
done | tee seen
[ "$(cat seen)" = "web is web
shop is web" ]
