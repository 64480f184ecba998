"""Container runtimes, with which the kubelet runs pods. Each implements the protocol in apiserver/nodes/runtime.py.

process/       runs pods as host processes, rootless and without images
cri/           runs pods as containers in any CRI runtime
node_network/  the Linux namespaces and the network in which pods run
isolation/     the helper process that holds those namespaces, and the isolation of workloads
requirements   finds the binaries that are missing on the host

This file imports nothing, because the helper process imports the package and needs only isolation/.
"""
