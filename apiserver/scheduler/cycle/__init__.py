"""The scheduling cycle, which runs the filter and score plugins to select a node for one pod.

Start with cycle.py. Upstream: pkg/scheduler/schedule_one.go.
"""
