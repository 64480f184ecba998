"""Runs an operator as a process against a fake cluster, for `kube.run_operator`, `apiserver load` and `explore`.

runner        `kube.run_operator`: one operator during a test, which fails if the operator exits
handles       what `run_operator` returns, as an asynchronous and as a blocking object
waits         says when a start, a takeover and `wait_idle` are over
replica       lets a block take the pods of its Deployment
tenancy       starts, probes and stops the process in one of those pods
views         reads the Deployment and its pods
placement     says which pods a block takes, and when a process leaves its pod
readiness     says whether a pod is ready, and which process gets the call of a webhook
supervisor    starts and restarts the processes
observer      takes samples of the process, of its requests and of the cluster
samples       the type of those samples
idleness      says from the samples alone whether the operator is idle, waiting to retry, polling or looping
pod/          the process, in the place of the pod of the operator's Deployment
deployment    finds that Deployment among those of the cluster
durations     the durations that define idle, each with its reason
writes        tells the requests that change an object from the others
permissions   the RBAC rules that the operator lacks
redaction     hides the values of Secrets in the operator's log
network_errors recognizes in that log that the operator has missed the network
faster_clock  speeds up the operator's timers with libfaketime
errors        the error of an operator that cannot be started
"""
