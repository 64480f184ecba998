"""DaemonSets. Upstream: pkg/controller/daemon.

controller  runs one pod on every eligible node
pods        finds the eligible nodes, builds the pods, and plans rolling updates
steady      remembers the nodes that a reconcile can skip
"""
