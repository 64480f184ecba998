"""The runtime of the framework: loads, checks and calls the plugins of a profile, and caches their results.

Start with profile.py. Upstream: pkg/scheduler/framework/runtime.
"""
