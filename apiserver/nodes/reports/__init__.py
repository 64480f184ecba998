"""Conditions, events and admission checks that real and simulated nodes share.

pod_conditions   pod conditions, and whether they are up to date
container_events the messages of the events at a container's start
node_conditions  node conditions
extended_resources  the allocatable resources that follow from a change of a Node's capacity
device_claims    checks that a pod may use its ResourceClaims
log_query        the options and errors of log requests
admit            kubelet admission of pods and resizes
assumptions      the record of what was assumed about containers
restarts         restart conditions and backoff
resizing         the conditions and events of in-place resizes
termination_messages  the message in the status of a container that has exited

Upstream: pkg/kubelet/status, pkg/kubelet/nodestatus and pkg/kubelet/lifecycle.
"""
