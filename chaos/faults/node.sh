# Functions that faults run on nodes. They are POSIX shell, because nodes have no Python. Each function is sent as one
# command, because entering a node costs up to 0.2 s. A function prints `at UPTIME` right before it injects a fault.

# Starts a systemd timer that runs an undo script even if the runner dies. The script is saved to a file, because
# systemd would expand the variables in it.
# $1: seconds, $2: the timer's name, $3: the script, followed by its arguments.
arm() {
  after=$1; name=$2; file=/run/$2.sh
  printf '%s\n' "$3" > "$file" || exit
  shift 3
  systemd-run --quiet --collect --on-active="$after" --timer-property=AccuracySec=10ms --unit="$name" /bin/sh "$file" "$@"
}

# Cancels a timer, and stops its script if that has started. $1: the timer's name.
disarm() {
  systemctl stop "$1.timer" "$1.service" 2>/dev/null; rm -f "/run/$1.sh"
}

# Lists the processes of the pod $1 in the namespace $2. Finds each container's PID 1 by its HOSTNAME (PostgreSQL
# overwrites its own environment) and its first DNS search domain, which also a deleted pod's containers still have.
# Then prints every process in that PID namespace as `pid container stat-from-the-name-on|command line`.
# The command line lacks the NULs between its words. Files are read with shell builtins, because starting a program per
# process is too slow on a busy machine.
processes() {
  cd /proc || exit
  inits=$(grep -lzsx "HOSTNAME=$1" [0-9]*/environ | sed 's/environ/status/')
  [ "$inits" ] || exit 0
  for init in $(grep -lsE '^NSpid:.*[[:space:]]1$' $inits); do
    grep -qs "^search $2\.svc\." "${init%%/*}/root/etc/resolv.conf" || continue
    for pid in $(pgrep --ns "${init%%/*}" --nslist pid); do
      { read -r stat < "$pid/stat"; } 2>/dev/null || continue
      words=; { read -r words < "$pid/cmdline"; } 2>/dev/null
      echo "$pid ${init%%/*} ${stat#*(}|$words"
    done
  done
}

# Sends the signal $1 to processes given as `pid:start`. The start time protects a process that reuses the PID.
signal() {
  signal=$1; shift
  read -r now _ < /proc/uptime; echo "at $now"
  for it; do
    { read -r stat < "/proc/${it%%:*}/stat"; } 2>/dev/null || continue
    set -- ${stat##*) }
    [ "${20}" = "${it##*:}" ] && kill -s "$signal" "${it%%:*}" && echo "sent ${it%%:*}"
  done
  exit 0
}

# $1: rules for iptables-restore, $2: rules for ip6tables-restore.
add_chains() {
  printf '%s\n' "$2" | ip6tables-restore --noflush || exit
  read -r now _ < /proc/uptime; echo "at $now"
  printf '%s\n' "$1" | iptables-restore --noflush
}

# Removes all chains whose names start with $1. Each table is changed atomically.
remove_chains() {
  for tool in iptables ip6tables; do for table in raw mangle; do
    rules=$($tool -t $table -S | sed -n -e "s/^-A \([A-Z]* .*-j $1.*\)/-D \1/p" -e "s/^-N \($1.*\)/-F \1\n-X \1/p" \
      | grep -v "^-D $1" | sort)
    [ "$rules" ] || continue
    printf '*%s\n%s\nCOMMIT\n' $table "$rules" | $tool-restore --noflush || exit
    echo "$rules" | sed -n "s/^-X /chain $tool $table /p"
  done; done
}

# Drops packets for $3 seconds, and leaves a marker file if that worked. $1: the chain, $2: its rules.
timed_cut() {
  (add_chains "$2" "$2") && : > "/run/$1.cut" && sleep "$3"
  remove_chains "$1"
}

# Removes the marker file of the chain $1, and prints `cut` if it existed.
was_cut() {
  if rm "/run/$1.cut" 2>/dev/null; then echo cut; fi
}

# Starts one busy loop per core at normal priority; each exits after $1 seconds. The loops also exit when the marker
# file is removed, because searching for them among all processes is too slow on the overloaded node.
hog() {
  read -r now _ < /proc/uptime; echo "at $now"
  : > /run/kube-flask-chaos-hog
  for _ in $(seq "$(nproc)"); do
    setsid nice -n "$((-$(nice)))" timeout "$1" sh -c 'while [ -e /run/kube-flask-chaos-hog ]; do :; done' > /dev/null 2>&1 < /dev/null &
  done
}

# Runs the script $1 with the further arguments in a cgroup of its own. The script comes from stdin, because systemd
# would expand the variables in an argument.
in_own_cgroup() {
  script=$1; shift
  printf '%s\n' "$script" | systemd-run --quiet --collect --scope /bin/sh -s "$@"
}

hog_end() {
  if rm /run/kube-flask-chaos-hog 2>/dev/null; then echo "hog /run/kube-flask-chaos-hog"; fi
}

# Stops a static pod: moves its manifest away and kills its process.
# $1: the manifest directory, $2: the manifest's name without `.yaml`.
manifest_aside() {
  cd "$1" || exit
  read -r now _ < /proc/uptime; echo "at $now"
  [ ! -e "$2.yaml" ] || mv "$2.yaml" "../$2.kube-flask-chaos"
  pkill -KILL -x "$2"
  exit 0
}

# Restores the moved manifests into the directory $1. A manifest that already exists there is not overwritten.
manifests_back() {
  cd "$1" 2>/dev/null || exit 0
  for aside in ../*.kube-flask-chaos; do
    [ -e "$aside" ] || continue
    name=${aside##*/}; name=${name%.kube-flask-chaos}
    if [ -e "$name.yaml" ]; then rm "$aside"; else mv "$aside" "$name.yaml"; fi
    echo "manifest $name"
  done
}

# Undoes all faults on this node. $1: the name prefix of the chains, $2: the static pods' manifest directory.
# Only processes of pods get SIGCONT, because faults stop no other processes.
heal() {
  for pid in $(ps -A -o pid=,stat= | awk '$2 ~ /^T/ { print $1 }'); do
    grep -qs kubepods /proc/$pid/cgroup || continue
    kill -s CONT $pid && echo "process $(cat /proc/$pid/comm)"
  done
  hog_end
  (remove_chains "$1")
  chains=$?
  (manifests_back "$2")
  exit $chains
}
