"""What the scheduler knows about nodes and pods: PodInfo, NodeInfo, and the cache with its indexes.

Start with cache.py. Upstream: pkg/scheduler/backend/cache.
"""
