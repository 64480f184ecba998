"""The kubelet API of simulated pods: logs, exec and resource usage.

Start with pod_access.py.
"""
