"""Runs an operator as a process against a fake cluster, for `kube.run_operator`, `apiserver load` and `explore`.

runner        `kube.run_operator`: one operator during a test, which fails if the operator exits
handles       what `run_operator` returns, as an asynchronous and as a blocking object
supervisor    starts and restarts the process
observer      takes samples of the process, of its requests and of the cluster
samples       the type of those samples
idleness      says from the samples alone whether the operator is idle, waiting to retry, polling or looping
pod/          the process, in the place of the pod of the operator's Deployment
deployment    finds that Deployment among those of the cluster
durations     the durations that define idle, each with its reason
writes        tells the requests that change an object from the others
permissions   the RBAC rules that the operator lacks
redaction     hides the values of Secrets in the operator's log
faster_clock  speeds up the operator's timers with libfaketime
errors        the error of an operator that cannot be started
"""
