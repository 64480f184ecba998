"""`delays="observed"`: a pod keeps each state until the client under test, the *observer*, has seen it.

states     decides when a state may end, and records which states were seen
reads      finds out what the responses to the observer have contained
workloads  keeps the old status of a workload until the observer has read it after its own change
gate       makes the controllers, the scheduler and the simulated nodes wait
"""
