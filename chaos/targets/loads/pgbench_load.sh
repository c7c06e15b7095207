# Runs pgbench. $1: clients, $2: seconds of a turn; then what is done in each, the last one until it is ended.
# pgbench is started again when it loses its server.
clients=$1 seconds=$2; shift 2
turn() {
  until=$(($(date +%s) + seconds))
  while left=$((until - $(date +%s))); [ "$left" -gt 0 ]; do
    pgbench --no-vacuum --client="$clients" --jobs=2 --time="$left" --builtin="$1" || sleep 0.2
  done
}
for it; do turn "$it"; done
while :; do turn "$it"; done
