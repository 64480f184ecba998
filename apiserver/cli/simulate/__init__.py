"""`apiserver scheduler simulate`: shows where the scheduler would place pods, without a cluster.

command      runs the simulation, and prints its result
input_files  reads the manifests
workloads    expands workloads into the pods that their controllers would create
"""
