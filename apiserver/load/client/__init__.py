"""`apiserver load`: load-tests the user's own client, such as a controller, on a fake cluster with many changing objects.

settings      ClientLoad                                 runner     the cluster, the client and the steps, in order
copies        the objects and their changes              process    one process of the client, and the waits for it
watches       how far the client has read                requests   its requests and its reactions
usage         its CPU time and memory                    measurement  the changes at one rate
results       the Result, and verdicts on it             report     the text for a terminal

The histograms, the gates, the sweep and the files of a result are those of kvcluster.bench.
"""

from apiserver.load.client.report import format_client_report
from apiserver.load.client.results import assert_sustained
from apiserver.load.client.runner import run_client_load, sweep_client_load
from apiserver.load.client.settings import ClientLoad

__all__ = ["ClientLoad", "assert_sustained", "format_client_report", "run_client_load", "sweep_client_load"]
