#!/bin/sh
# In early releases of Python 3.11, a possessive repetition of a group matches texts that the greedy repetition does not match.
# It keeps the characters that its last, failed attempt has consumed. Debian 12's Python 3.11.2 does the same.
#
# Guess: a possessive quantifier only removes matches, because all that it does is to forbid backtracking.
# Seen with Python 3.11.4: a pattern for durations such as 1h30m matches all of "1h3". With an atomic group it does not.
# Needs micromamba, which installs Python from conda-forge.
set -eu
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
micromamba create --yes --quiet --prefix "$directory/python" --override-channels -c conda-forge python=3.11.4 > /dev/null

"$directory/python/bin/python" - <<'PYTHON'
import re

patterns = {"greedy": r"(?:\d+[hm])+", "possessive": r"(?:\d+[hm])++", "atomic": r"(?>\d+[hm])++"}
matched = {name: re.match(pattern, "1h3")[0] for name, pattern in patterns.items()}
print(matched)
assert matched == {"greedy": "1h", "possessive": "1h3", "atomic": "1h"}
PYTHON
