"""The one container that runs the host's programs: for the runtime `process`, for the pod rule `run` and for operators.

launch         sets up a forked process and executes a container's command
rootfs         the root file system of a container
seccomp        isolates keyrings, rlimits and priorities
owners         makes chown to unmapped users a no-op
usage          CPU time and memory of containers
host_pod       starts one container for a test, and connects to it
host_pod_init  the guard of that container, inside its pod's namespaces
pod_link       creates the network that the containers of such a pod share
pod_link_init  the code that runs inside that network's namespaces
descriptors    receives file descriptors from another process
remedies       what to change on a host that forbids user namespaces
terminal       gives a process a terminal
host_token     keeps a user's program away from the token of the CI pod that it runs in
home_dir       the entries of the user's home directory that pods must not see
hidden_dir     runs a command for which one directory is empty
user_namespace runs a command in a new user namespace
cgroups        names and removes the cgroup of the pods of a cluster
kernel         system call wrappers
netlink        network interfaces, addresses and routes
conntrack      the UDP flows that the kernel tracks
safe_open      race-free opening of paths that containers can change
masked_paths   the masked and read-only paths in /proc and /sys

The modules need only the standard library and kvcluster/support, because they run in Python processes without
site-packages. For the same reason, this file imports nothing.
"""
