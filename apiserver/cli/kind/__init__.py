"""A stand-in for kind (sigs.k8s.io/kind), which starts a fake cluster in place of containers (docs/kind.md).

    script.py       `apiserver kind` writes the script `kind`, which runs this package
    commands.py     kind's commands and flags
    config.py       reads kind's config file, and turns it into the flags of `apiserver up`
    state.py        starts, finds and stops the process of each cluster
    launcher.py     starts that process early, while the command still loads its modules
    kubeconfig.py   adds a cluster to the user's kubeconfig, and removes it
    server.py       the process of a cluster
    objects.py      makes the nodes and the initial objects look like those of kind
    container_logs.py   saves the logs of containers for `export logs`

Upstream: kind v0.31.0. Where kind has a message for the same event, the stand-in prints that message, because scripts read it.
"""
