# Usage: CLIENTS SECONDS SCRIPT... Runs each built-in pgbench script for SECONDS, then repeats the last until killed.
# pgbench is restarted whenever it loses its connection.
clients=$1 seconds=$2; shift 2
turn() {
  until=$(($(date +%s) + seconds))
  while left=$((until - $(date +%s))); [ "$left" -gt 0 ]; do
    pgbench --no-vacuum --client="$clients" --jobs=2 --time="$left" --builtin="$1" || sleep 0.2
  done
}
for it; do turn "$it"; done
while :; do turn "$it"; done
