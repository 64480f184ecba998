#!/bin/sh
# If a server announces the same smaller HEADER_TABLE_SIZE twice before the next request, h2's client never confirms the new
# size, and h2's own server rejects the request. hpack's encoder forgets a pending update when its size is set again.
#
# Guess: setting the size of the table to the value that it already has changes nothing.
# Seen with h2 4.4.1 and hpack 4.2.0: after one SETTINGS frame the request is received. After two equal ones, the server
# raises "Encoder did not shrink table size to within the max".
set -eu
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"

cat > request.py <<'PYTHON'
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes

for repetitions in (1, 2):
    client, server = H2Connection(), H2Connection(H2Configuration(client_side=False))
    client.initiate_connection()
    server.initiate_connection()
    for settings in [{}] + repetitions * [{SettingCodes.HEADER_TABLE_SIZE: 100}]:
        if settings:
            server.update_settings(settings)
        for _ in range(2):  # until both sides have acknowledged the settings
            server.receive_data(client.data_to_send())
            client.receive_data(server.data_to_send())
    headers = [(":method", "GET"), (":scheme", "https"), (":authority", "example.com"), (":path", "/")]
    client.send_headers(1, headers, end_stream=True)
    try:
        print(repetitions, type(server.receive_data(client.data_to_send())[0]).__name__)
    except ProtocolError as error:
        print(repetitions, error)
PYTHON
python3 -m venv env
env/bin/pip install --quiet h2==4.4.1 hpack==4.2.0
env/bin/python request.py | tee seen
[ "$(cat seen)" = "1 RequestReceived
2 Error decoding header block: Encoder did not shrink table size to within the max" ]
