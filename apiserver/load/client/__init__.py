"""`apiserver load`: load-tests the user's own client, such as a controller, on a fake cluster with many changing objects.

I/O                                                    decisions, without I/O or a clock
runner      the cluster, and the steps in order        settings    ClientLoad
process     drives the client, and takes the samples   samples     what is observed
copies      the objects and their changes              machine     the phases, and what they measure
watches     how far the client has read                reactions   which change has caused a write
work_queue  its metrics                                end_state   which copies have ended right
                                                       results     the Result
                                                       claims      what a pass asserts
                                                       report      the text for a terminal

The histograms, the gates, the sweep and the files of a result are those of kvcluster.bench.
"""

from apiserver.load.client.claims import assert_sustained
from apiserver.load.client.report import format_client_report
from apiserver.load.client.runner import run_client_load, sweep_client_load
from apiserver.load.client.settings import ClientLoad
