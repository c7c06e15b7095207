name: two-faults
promise: "If the primary's pod and a pooler pod are killed together, downtime may be longer but no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
  - {kind: pgpool-pod-lost, on: pgpool-a, after_s: 1}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
