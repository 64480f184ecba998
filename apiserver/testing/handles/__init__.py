"""The handles that a fake cluster returns. Each has an asynchronous and a blocking form.

nodes      nodes and their devices
real_node  what these handles do with a real node
pods       selections of pods, and their rules
requests   the API server's request log
lookup     how a handle finds its part of the simulation

A handle gets what it needs as arguments, and does not import the backend. The handle of an operator is in testing/operator.
"""
