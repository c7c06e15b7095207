#!/bin/sh
# Installed as .venv/bin/kube-flask in a clone. Runs the clone's current sources, from any directory or through a symlink.
exec "$(dirname "$(readlink "$0" || echo "$0")")/python" -P -c '
import sys
from pathlib import Path

sys.path.insert(0, str(Path(sys.executable).parents[2]))
from kube_flask.__main__ import main

sys.exit(main())' "$@"
