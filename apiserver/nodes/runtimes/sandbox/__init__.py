"""Code that runs inside a node's namespaces: the keeper, and the start of programs. Needs only the standard library.

keeper        process 1 of the node
program       turns a forked process into a program of a pod
supervisor    runs one program on a node without namespaces
rootfs     the file system of a container
safe_open     opens files in directories that programs may change at any time
mounts        volumes in memory, and what the machine mounts while containers run
netlink       network interfaces, by messages to the kernel
masked_paths  files of the kernel that containers may not read or change
kernel        system calls
seccomp       keeps programs from the keys and limits of others
owners        lets programs give files to users that the pod does not have
usage         CPU time and memory of programs
"""
