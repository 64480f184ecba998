#!/bin/sh
# An object of kr8s needs many times the memory of the decoded JSON that it wraps.
# In a load test, a cached pod of 5 KB took 249 KB with kr8s, and 25 KB with lightkube.
#
# Guess: kr8s keeps the dict of the response, so an object is about as large as that dict.
# Seen with kr8s 0.20.15 and python-box 8.3.0: kr8s turns every nested dict and list into a Box, and each Box has settings of its
# own. A pod with 20 variables takes 16 KB as a dict, and 96 KB as an object.
# Needs Python 3.10 or later.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv python
python/bin/pip install --quiet kr8s==0.20.15 python-box==8.3.0

python/bin/python - <<'PYTHON'
import json, tracemalloc
from kr8s.asyncio.objects import Pod

variables = [{"name": f"V{n}", "valueFrom": {"configMapKeyRef": {"name": "web", "key": f"v{n}"}}} for n in range(20)]
container = {"name": "web", "image": "web:1", "env": variables}
text = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [container]}})

def measure(build):
    build()
    tracemalloc.start()
    objects = [build() for _ in range(50)]
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return size / len(objects)

as_dict, as_pod = measure(lambda: json.loads(text)), measure(lambda: Pod(json.loads(text)))
print(f"dict: {as_dict / 1000:.0f} KB, kr8s: {as_pod / 1000:.0f} KB, ratio: {as_pod / as_dict:.1f}")
assert as_pod > 5 * as_dict
PYTHON
