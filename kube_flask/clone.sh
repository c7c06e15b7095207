#!/bin/sh
# Installed as .venv/bin/kube-flask in a clone. Runs the clone's current sources, from any directory or through a symlink.
bin=$(cd "$(dirname "$(readlink "$0" || echo "$0")")" && pwd)
PYTHONPATH=${bin%/*/*} exec "$bin/python" -P -m kube_flask "$@"
