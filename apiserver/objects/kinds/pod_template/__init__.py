"""Defaults, validation and warnings for a PodSpec, shared by pods and the pod templates of workloads."""
