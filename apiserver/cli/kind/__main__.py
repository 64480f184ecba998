"""Run by the script `kind`, as `python -m apiserver.cli.kind STATE_DIR ARGUMENTS...`."""

import sys
from pathlib import Path

from apiserver.cli.kind.commands import main
from kvcluster.support.process.fast_exit import fast_exit

with fast_exit():
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
