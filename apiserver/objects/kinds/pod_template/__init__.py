"""Defaults, validation and warnings for a PodSpec, shared by pods and the pod templates of workloads.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod.
"""
