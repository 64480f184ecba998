"""Executes the runs of an exploration, and decides their verdicts. Read `states` first.

states            a run as a table of states and events
durations         every duration on which a verdict depends, with its reason
runs              what all runs share, and the references
baseline          what the references have shown: the state at each checkpoint, and the operator's habits
checked_runs      the runs that are compared with it: those with a fault, and the controls
injections        injects the fault of a run, and ends it
scenario          runs the user's function in a thread, and pauses it before each step
supervisor        restarts the operator; it has the clock of a run, and the definition of idle
kopf_retries      finds the handlers that kopf is going to retry
pod/              its process, in the place of the pod of its Deployment
faster_clock      speeds up its timers with libfaketime, and the cluster's in step
variation         gives each run other resourceVersions, UIDs, generated names and addresses
pool              the copies, for parallel runs
schedule          decides which run starts next: a new fault, a confirmation or a control
confirmation      decides whether a fault is to blame for a failure
"""
