name: repmgrd-paused-everywhere
promise: "If every repmgrd hangs while the primary is killed, the agents elect a new primary without repmgrd."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: repmgrd-paused, on: all, hold_s: 30}
  - {kind: pod-lost, on: primary, after_s: 3}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
