#!/bin/sh
# runc starts a container for an ordinary user who may not create cgroups. `runc kill --all ID KILL` then kills no process,
# not even the one whose PID runc knows. Without --all, the same command stops the container.
#
# Guess: --all signals at least the processes that the command signals without it.
# Seen with runc 1.1.5: with --all, runc looks only in the container's cgroup, and fails with "lstat : no such file or directory".
# Needs Debian 12 with user namespaces. Root runs runc as nobody; another user must not have a delegated cgroup.
set -eu
directory=$(mktemp -d)
as_user=
[ "$(id -u)" != 0 ] || as_user="setpriv --reuid=65534 --regid=65534 --clear-groups"
runc() { $as_user "$directory/unpacked/usr/sbin/runc" --root "$directory/state" "$@"; }
trap 'runc delete --force sleeper || true; rm -rf "$directory"' EXIT
cd "$directory"
apt-get download -qq 'runc=1.1.5*' 'busybox-static=1:1.35*' 2> /dev/null
for package in *.deb; do dpkg -x "$package" unpacked; done
mkdir rootfs
cp unpacked/bin/busybox rootfs/sleep
[ -z "$as_user" ] || chown -R 65534:65534 .

runc spec --rootless
sed -i 's/"terminal": true/"terminal": false/; s|"sh"|"/sleep", "60"|' config.json
runc run --detach sleeper < /dev/null > /dev/null 2>&1
for command in 'kill --all' kill; do
  code=0
  runc $command sleeper KILL || code=$?
  sleep 1
  echo "$command: exit code $code, $(runc list | awk '$1 == "sleeper" {print $3}')"
done | tee seen
[ "$(cat seen)" = "kill --all: exit code 1, running
kill: exit code 0, stopped" ]
