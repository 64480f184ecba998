"""The scheduler's configuration: its classes, and the parser of a KubeSchedulerConfiguration.

Start with config.py. Upstream: pkg/scheduler/apis/config.
"""
