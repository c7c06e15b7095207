name: primary-cut-from-standbys
promise: "A primary that is partitioned from all standbys acknowledges no write that they lack."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: members-cut, on: primary<>standbys, hold_s: 30}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
