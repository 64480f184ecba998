#!/bin/sh
# If a process signs its first certificate while freezegun is active, it cannot sign one after the freeze has ended.
# cryptography looks up the class `datetime` once, gets freezegun's subclass, and rejects every ordinary datetime from then on.
# So a test without any mock fails, or passes, depending on which test has run first.
#
# Guess: the end of `freeze_time` undoes all of its effects.
# Seen with cryptography 51.0.1 and freezegun 1.5.5: TypeError: 'datetime' object is not an instance of 'FakeDatetime'.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv env
env/bin/pip install --quiet cryptography==51.0.1 freezegun==1.5.5
cat > sign.py <<'PY'
import datetime
import sys
from contextlib import nullcontext

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from freezegun import freeze_time

key = ed25519.Ed25519PrivateKey.generate()
name = x509.Name.from_rfc4514_string("CN=example")
for step in sys.argv[1:]:
    with freeze_time("2020-01-01") if step == "frozen" else nullcontext():
        start, end = datetime.datetime(2020, 1, 1), datetime.datetime(2021, 1, 1)
        builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
        try:
            builder.serial_number(1).not_valid_before(start).not_valid_after(end).sign(key, None)
            print(f"{step}: signed")
        except TypeError as error:
            print(f"{step}: {error}")
PY
env/bin/python sign.py plain frozen plain > seen
env/bin/python sign.py frozen plain >> seen
cat seen
[ "$(cat seen)" = "plain: signed
frozen: signed
plain: signed
frozen: signed
plain: 'datetime' object is not an instance of 'FakeDatetime'" ]
