"""The scheduler's writes for a pod that does not fit: the report of the failure, and the eviction of victims."""
