"""`delays="observed"`: a pod keeps each state until the client under test, the *observer*, has seen it.

states  decides when a state may end, and records which states were seen
reads   finds out what the responses to the observer have contained
gate    makes the Job controller, the scheduler and the simulated nodes wait
"""
