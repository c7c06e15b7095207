name: primary-and-standby-lost
promise: "If the primary and a standby are killed together, writes wait for a majority to return and no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
  - {kind: pod-lost, on: standby}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
