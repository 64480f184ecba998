"""What the load tester measures of the host on which it runs.

environment  the host, its load average and the server's version, for the result file
usage        who uses the CPUs during a run: the server, the generator or other processes
cpu_quota    the CPU quotas of containers, and how often Linux has enforced them
"""
