"""The durations that define when an operator is idle, each with its reason.

A "run" is the time that an operator spends under one Supervisor: the block of `run_operator`, or one run of `explore`.
All durations are measured on the clock of that run, which stands still while the operator or its cluster waits for a CPU
(`ClientHistory.now_s`).
"""

QUIET_S = 0.25
"""A run with the expected state goes on after this much idleness.

client-go checks every 0.1 s whether its caches are filled. An operator that pauses for longer between two writes does
not have the expected state yet. No timer is shortened below this, because it also covers the latency of the host.
"""
SETTLED_S = 1.2
"""A run without an expected state goes on after this much idleness, and a cache stays stale for as long.

Many operators reconcile again after a second, without an event. A later write is missing from the expected state, unless
the scenario waits for it.
"""
BACKOFF_S = 2.5
"""An operator that is idle for longer is waiting for a timer. It covers a first backoff of one second, twice.

So it is how long the operator gets to react to a failed request if the state is already right. A run that needs a longer
wait is late.
"""
SLEEP_S = 10.0
"""The longest interval of periodic work that is awaited: the sleep of an operator without watches, or a probe's period.

It is the default period of a probe in Kubernetes. Each checkpoint of a reference may take this long.
"""
POLL_S = QUIET_S / 6
"""The sampling interval. The shortest idleness thus rests on several samples; each costs CPU time in every run."""
MAX_DELAY_S = POLL_S / 2
"""A sample that comes later than this shows that the cluster waits for a CPU. The run's clock omits the rest."""
PROBE_WAIT_S = 10.0
"""How long a start waits for the readiness probe to pass, in real time. It is the default period of a probe."""
TAKEOVER_S = 10.0
"""How long a successor gets to win its elections and to watch, in real time. client-go tries every 2 to 4.4 s."""
