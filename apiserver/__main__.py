"""The entry point of `python -m apiserver`, which runs the `apiserver` command."""

from apiserver.cli import main

main()
