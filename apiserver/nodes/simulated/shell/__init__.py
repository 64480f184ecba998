"""Interprets the commands of simulated containers. It is pure: it starts no process, opens no file and reads no clock.

budget        limits the work of all modules below
syntax        parses a script
surroundings  the hosts and files that a command can observe, over time
process       the state of a simulated process, and what a run records
arithmetic    evaluates `$((…))`
patterns      matches the patterns of `case`
expansion     expands the words of a command
programs      the programs that are understood, such as echo, test and sleep
network_clients  curl, wget, nc and the other clients, as far as they fail
interpreter   control flow and the shell's own commands
conditions    searches for answers to unknown conditions with which a script does not fail

What is not understood is never ignored. A program such as `./migrate` is assumed to succeed, and the result lists that
assumption. The tests compare generated scripts with dash.

Specification: POSIX.1-2017, "Shell Command Language".
"""

from apiserver.nodes.simulated.shell.budget import MAX_COST, Budget
from apiserver.nodes.simulated.shell.conditions import find_best_run
from apiserver.nodes.simulated.shell.interpreter import run_command
from apiserver.nodes.simulated.shell.network_clients import CLIENT_VARIABLES, NETWORK_CLIENTS
from apiserver.nodes.simulated.shell.process import STDOUT, UNKNOWN, Environment, Input, Output, Result, Sigterm, Turns
from apiserver.nodes.simulated.shell.programs import SERVER_IMAGES, is_standard
from apiserver.nodes.simulated.shell.surroundings import Files, History, Host, only_latest, value_at

__all__ = [
    "CLIENT_VARIABLES",
    "MAX_COST",
    "NETWORK_CLIENTS",
    "SERVER_IMAGES",
    "Files",
    "History",
    "Host",
    "only_latest",
    "value_at",
    "STDOUT",
    "UNKNOWN",
    "Budget",
    "Environment",
    "Input",
    "Output",
    "Result",
    "Sigterm",
    "Turns",
    "find_best_run",
    "is_standard",
    "run_command",
]
