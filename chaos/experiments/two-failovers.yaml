name: two-failovers
promise: "The cluster survives losing its primary twice within a minute."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
  - {kind: pod-lost, on: primary, after_s: 25}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
