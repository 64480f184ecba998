"""Compares kvcluster with etcd and Kubernetes: `python -m benchmarks NAME`. README.md has the results.

    __main__          the command line
    case              what a case declares: its question, its rows, and a function that measures one side once
    cases/            the cases
    runner            runs the sides of a case in alternating pairs, and records the result
    lockstep          runs two commits at the same time instead
    ratios            computes the ratios of pairs, and formats figures
    report            turns results into tables and plots, and writes the pages
    summary           counts wins and losses, and words the summary and the headline figures

    meters            reads the CPU time of processes, or counts their instructions
    servers           starts kvcluster and etcd, and reads their memory
    control_planes    starts our control plane and that of Kubernetes
    envtest_binaries  starts two binaries as envtest does
    phases            builds and drives a client in Go
    crowd             opens thousands of connections, and probes a server meanwhile
    operations        times single requests
    load              runs the load tester, or concurrent requests

The benchmarks need Linux. Tests that compare kvcluster with the real servers also use the modules that start them.
"""
