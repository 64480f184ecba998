#!/usr/bin/env bash
# A machine for a real kubelet, inside of this one: mounts, network, host name and control groups of its own.
#   machine.sh DIR IMAGES     until it is ended; DIR/in COMMAND runs a command in the machine, n1 with the address 10.211.0.2
# IMAGES: a directory of archives for containerd; localhost/pause:1 holds the namespaces of pods. Needs root, containerd, runc, the CNI
# plugins and control groups v1. DIR/kubelet.log and DIR/containerd.log say what goes wrong.
set -euo pipefail
directory=$1 images=$2
controllers="cpu cpuacct cpuset devices freezer blkio pids memory"

make_machine() {
  hostname n1
  mount -t sysfs sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for each in $controllers; do mkdir "/sys/fs/cgroup/$each" && mount -t cgroup -o "$each" cgroup "/sys/fs/cgroup/$each"; done
  mkdir /sys/fs/cgroup/systemd && mount -t cgroup -o none,name=systemd cgroup /sys/fs/cgroup/systemd
  mount -t tmpfs tmpfs /run
  mkdir -p /run/netns /run/lock "$directory/layers"
  mount -t tmpfs tmpfs "$directory/layers" # a layer of an overlay cannot be on another one
  for each in etc var/lib var/log; do
    layer=$directory/layers/$each
    mkdir -p "$layer/upper" "$layer/work"
    mount -t overlay overlay -o "lowerdir=/$each,upperdir=$layer/upper,workdir=$layer/work" "/$each"
  done
  mkdir -p /etc/kubernetes/manifests /etc/kubelet.d /etc/cni/net.d /var/lib/kubelet /var/log/pods /var/log/containers
  mount --bind /var/lib/kubelet /var/lib/kubelet
  mount --make-rshared /var/lib/kubelet
  for each in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do # a kubelet wants to set these, which are the host's
    file=$directory/layers/${each%%=*}
    mkdir -p "$(dirname "$file")" && echo "${each##*=}" >"$file" && mount --bind "$file" "/proc/sys/${each%%=*}"
  done
  ip link set lo up
  ip link add node0 type bridge && ip addr add 10.211.0.2/24 dev node0 && ip link set node0 up
  ip link add port0 type veth peer name port1 && ip link set port0 master node0 up && ip link set port1 up
  ip route add default via 10.211.0.1
  echo 1 >/proc/sys/net/ipv4/ip_forward
  echo 10.211.0.2 n1 >>/etc/hosts
  cat >/etc/cni/net.d/pods.conflist <<'J'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods0", "isGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.212.0.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}
J
  cat >/etc/kubelet.d/machine.conf <<'Y' # what holds for this machine, beside what `kubeadm join` writes
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
failSwapOn: false
enforceNodeAllocatable: []
Y
  cat >"$directory/containerd.toml" <<'T'
version = 2
root = "/run/containers"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
  disable_hugetlb_controller = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
T
  containerd --config "$directory/containerd.toml" >"$directory/containerd.log" 2>&1 &
  until ctr version >/dev/null 2>&1; do sleep 0.1; done
  for image in "$images"/*.tar; do ctr -n k8s.io images import "$image"; done
  echo $$ >"$directory/init"
  while sleep 0.2; do # what the unit of systemd does
    [ -e /etc/kubernetes/kubelet.conf ] || [ -e /etc/kubernetes/bootstrap-kubelet.conf ] || continue
    [ -e /var/lib/kubelet/config.yaml ] || continue
    kubelet --kubeconfig /etc/kubernetes/kubelet.conf --bootstrap-kubeconfig /etc/kubernetes/bootstrap-kubelet.conf \
      --config /var/lib/kubelet/config.yaml --config-dir /etc/kubelet.d --node-ip 10.211.0.2 >>"$directory/kubelet.log" 2>&1 || true
  done
}

if [ "${3:-}" = inside ]; then
  make_machine
  exit
fi

places=() memory=$(sed -n 's/.*:memory://p' /proc/self/cgroup)
for each in $controllers systemd; do
  [ "$each" != memory ] || each=memory$memory
  place=/sys/fs/cgroup/$each/kvcluster-test-$$
  mkdir -p "$place" && places+=("$place")
  for file in cpuset.cpus cpuset.mems; do [ ! -e "$place/$file" ] || cat "$place/../$file" >"$place/$file"; done
done
end() {
  trap - EXIT
  for _ in 1 2 3 4 5 6 7 8; do # new ones may start while the others end
    find "${places[0]}" -name cgroup.procs -exec cat {} + 2>/dev/null | xargs -r kill -KILL 2>/dev/null || true
    sleep 0.2
  done
  for place in "${places[@]}"; do find "$place" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
}
trap end EXIT
trap 'exit 0' INT TERM
cat >"$directory/in" <<S
#!/usr/bin/env bash
exec nsenter -t \$(cat "$directory/init") -m -n -C -u bash -c 'for each in /sys/fs/cgroup/*/cgroup.procs; do echo \$\$ >\$each; done; exec "\$@"' in "\$@"
S
chmod +x "$directory/in"
bash -c 'for place in "${@:4}"; do echo $$ >"$place/cgroup.procs"; done
  exec unshare --mount --net --cgroup --uts --propagation private bash "$1" "$2" "$3" inside' \
  machine "$(realpath "$0")" "$directory" "$images" "${places[@]}" &
wait
