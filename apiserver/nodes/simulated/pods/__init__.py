"""Runs simulated pods: the fake container runtime, and the objects, volumes and Services that a pod needs.

Start with pod_run.py. The pod lifecycle, which real nodes share, is in `apiserver.nodes.pods`.
"""
