#!/bin/sh
# Puts a real node under pressure, for record.py. Run it as root on a node to throw away, whose kubelet reads /etc/kubelet.d.
#
#   stress.sh configure                       writes the kubelet's thresholds; restart the kubelet afterwards
#   stress.sh registry                        starts a registry without images, which the sequences need too
#   stress.sh memory|disk|pids|eviction       crosses a threshold
#   stress.sh pull                            starts a registry that never responds
#   stress.sh mount|sandbox                   does nothing, because the pods of these scenarios fail by themselves
#   stress.sh relief                          ends the pressure
#
# The soft thresholds have a grace period of a day, so they set a condition and evict nothing. `eviction` crosses a hard one.
set -eu
available_mb() {
  root=/sys/fs/cgroup/memory
  inactive=$(sed -n 's/^total_inactive_file //p' $root/memory.stat)
  echo $(($(awk '/^MemTotal/ {print $2}' /proc/meminfo) / 1024 - ($(cat $root/memory.usage_in_bytes) - inactive) / 1048576))
}
case $1 in
  configure)
    cat >/etc/kubelet.d/stress.conf <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
evictionHard: {memory.available: $(($(available_mb) - 1500))Mi}
evictionSoft:
  memory.available: $(($(available_mb) - 700))Mi
  nodefs.available: $(($(df -m --output=avail /var/lib/kubelet | tail -1) - 100))Mi
  pid.available: "5000"
evictionSoftGracePeriod: {memory.available: 24h, nodefs.available: 24h, pid.available: 24h}
evictionPressureTransitionPeriod: 1s
YAML
    ;;
  registry) mkdir -p /run/registry && busybox httpd -p 127.0.0.1:5998 -h /run/registry ;;
  memory) fallocate -l 1000M /run/stress ;;
  eviction) fallocate -l 1800M /run/stress ;;
  disk) fallocate -l 150M /var/lib/kubelet/stress ;;
  pids) echo 5000 >/run/pid_max && mount --bind /run/pid_max /proc/sys/kernel/pid_max ;;
  pull) timeout 40 sh -c 'sleep 40 | busybox nc -l -p 5999' >/dev/null 2>&1 & ;;
  relief)
    rm -f /run/stress /var/lib/kubelet/stress
    if mountpoint -q /proc/sys/kernel/pid_max; then umount /proc/sys/kernel/pid_max; fi
    ;;
esac
