"""Processes: how this project starts, finds, measures and stops them, and how it tunes its own.

child              a process that exits with this one
daemon             a process that outlives this one, and that a later command finds by its lock
pool               worker processes
spares             children that a command forks in advance, so that they share its imports
process_title      the command line that `ps` shows for such a child
interpreter        the command line of every Python process
guard              the child's side of `child`, and an init process for executables that cannot exit with their parent
foreground_guard   the guard of a user's command, such as a test suite
inspection         the identity, state, CPU time, memory and sockets of processes
process_metrics    the Prometheus metrics of this process
systemd            tells systemd that a service is ready
architecture       the CPU architecture of the host, by its name in Go
fast_exit          a fast exit for processes with a large heap
stdout             remembers whether a command could not write its output
gc_tuning          tuning of Python's garbage collector
free_memory        returning free memory to the operating system
extension_imports  keeps KeyboardInterrupt out of the initialization of extension modules
"""
