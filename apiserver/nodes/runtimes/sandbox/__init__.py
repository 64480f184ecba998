"""The sandbox of workloads: code that runs inside a node's namespaces. It needs only the standard library.

node_init     PID 1 of the node
launch        sets up a forked process and executes a container's command
supervisor    runs one workload on a node without namespaces
host_pod      sets up one pod with the host's file system, without a node
rootfs        the root file system of a container
safe_open     race-free opening of paths that containers can change
mounts        tmpfs volumes, and mounts that the host adds while containers run
netlink       network interfaces, addresses and routes
masked_paths  the masked and read-only paths in /proc and /sys
kernel        system call wrappers
seccomp       isolates keyrings, rlimits and priorities
owners        makes chown to unmapped users a no-op
usage         CPU time and memory of workloads

The closest counterpart elsewhere is runc's libcontainer.
"""
