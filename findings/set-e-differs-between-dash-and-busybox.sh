#!/bin/sh
# With `set -e`, a command that fails inside of $(…) stops the script in dash, but not in the sh of BusyBox. So the same
# `sh -ec` command of a container fails in a Debian image, and succeeds with a wrong value in an Alpine image.
#
# Guess: both shells descend from the Almquist shell, and agree on what `set -e` does.
# Seen with Debian's packages dash 0.5.12 and busybox 1.35.0: dash exits with 1; BusyBox prints "version=none" and exits with 0.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get download -qq dash=0.5.12-2 busybox=1:1.35.0-4+deb12u1+b1
for package in *.deb; do dpkg-deb --extract "$package" root; done
script='version=$(false; echo none); echo "version=$version"'
for shell in "root/bin/dash" "root/bin/busybox sh"; do
  code=0
  output=$($shell -ec "$script") || code=$?
  echo "${shell#root/bin/}: exit code $code, output '$output'"
done | tee seen
[ "$(cat seen)" = "dash: exit code 1, output ''
busybox sh: exit code 0, output 'version=none'" ]
