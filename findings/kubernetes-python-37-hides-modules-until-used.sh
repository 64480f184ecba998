#!/bin/sh
# In the Python client 37, `kubernetes.client.models.v1_pod.V1Pod` raises AttributeError, unless some other code has used
# V1Pod before. A test of kr8s spells the class in this way, so its result depends on what has run earlier in the process.
#
# Guess: after `import kubernetes`, an expression that names a class either always works or never does.
# Seen with kubernetes 35.0.0 and 37.0.3: 35 finds the class both times, and 37 only the second time.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

cat > twice.py <<'PYTHON'
import kubernetes

for _ in range(2):
    try:
        print(kubernetes.client.models.v1_pod.V1Pod.__name__)
    except AttributeError as error:
        print(type(error).__name__)
    kubernetes.client.V1Pod()
PYTHON
python3 -m venv env
for version in 35.0.0 37.0.3; do
  env/bin/pip install --quiet "kubernetes==$version"
  echo "kubernetes $version:" $(env/bin/python twice.py)
done | tee seen
[ "$(cat seen)" = "kubernetes 35.0.0: V1Pod V1Pod
kubernetes 37.0.3: AttributeError V1Pod" ]
