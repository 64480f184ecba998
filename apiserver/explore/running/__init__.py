"""Executes the runs of an exploration, and decides their verdicts. Read `states` first.

states            a run as a table of states and events
durations         the durations on which a verdict depends, each with its reason
runs              what all runs share, and the references
baseline          what the references have shown: the state at each checkpoint, and the operator's habits
checked_runs      the runs that are compared with it: those with a fault, and the controls
injections        injects the fault of a run, and ends it
scenario          runs the user's function in a thread, and pauses it before each step
kopf_retries      finds the handlers that kopf is going to retry
pool              the copies, for parallel runs
schedule          decides which run starts next: a new fault, a confirmation or a control
confirmation      decides whether a fault is to blame for a failure
"""
