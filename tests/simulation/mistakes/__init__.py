"""Simulates an administrator who makes mistakes, while the faults of faults.py continue.

    report = Administrator(43, draw_options_for_mistakes(43)).run()           # raises Violation

Here a member is not given its ID and its peers. As in `kvcluster serve`, it finds them from its flags and its data directory,
and its `Gatekeeper` (kvcluster/peer) decides on each connection. These guarantees are checked:

- No acknowledged write is lost, and no two histories are served. Clients call the misconfigured members too.
- No message passes between two histories.
- A correct member never stops. Only a founder that has met nobody yet may believe a peer from an earlier cluster.
- Correct members that form a quorum serve while the mistake lasts.
- After a needless --force-new-cluster, each former member stops as soon as it reaches the survivor.
- After the correction, all members serve.

Three cases are documented limits (docs/store-systemd.md). Two are never generated: an older copy of a member's own
directory, and --force-new-cluster while the others cannot reach the survivor.
The third, a quorum in which nobody has met the emptied member, is left out by `Site.may_lose_log`.

administrator    makes the mistakes, and corrects them
catalog          the mistakes in the flags and the directory of one machine
site             the main loop, and the checks
connections      dials and handshakes
machine          flags, data directories, and the start of a member
report           counts what the mistakes have caused
"""

from tests.simulation.mistakes.administrator import MIN_MEMBERS, Administrator
from tests.simulation.mistakes.report import MistakeReport, Outcome, format_outcomes
