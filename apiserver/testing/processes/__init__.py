"""Lets a local command take the place of a container, for `run_operator` and for the pod rule `run`. Read `process_pod` first.

process_pod     the pod: it starts and kills a process, with the container's variables, volumes and network
process         the command as a subprocess that is never orphaned
supervision     passes a kubelet's signals, probes and hooks on to a process
readiness       says whether a process is ready, and which process gets the call of a webhook
liveness        says when the startup and liveness probes restart it
output_pipe     appends the output of a process to its file
output          follows these files
launcher        the pod rule `run`: one process for each run of a container
program         what the test says about the program: its own command, or what stands for an image
container_spec  the container that the sandbox is to start
host_paths      which of the host's files it shares, where it starts, and how it reaches its program
toolchains      the variables and caches of the host's toolchains, and the data of coverage.py
pod_home        what the containers of a pod share
memory          applies memory limits
checks          calls probes and hooks
exec_command    runs a command in the container
obstacles       why a host cannot run such a process
container       what a pod's spec says: the container, its arguments and its mounts
volumes         the pod's volumes, as files that follow their objects
token_secrets   gives each process its own token where the pod reads one from a Secret
environment     the variables that a process inherits, and its private HOME
threads         whether its threads need a CPU, and how long they have waited for one
usage           its CPU time and memory
faster_clock    speeds up its timers with libfaketime
permissions     the RBAC rules that it lacks
policy_check    whether NetworkPolicies deny its pod the API server
errors          the error of a process that cannot be started

testing/pod_network connects the processes. The pod's object stays on a simulated node.
docs/decisions/0042-the-operators-pod.md has the reasons.
"""
