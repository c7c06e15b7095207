name: nodes-busy
promise: "Ten minutes of CPU saturation on each node in turn cause no failover and no long downtime."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: cpu-hog, on: primary, hold_s: 590}
  - {kind: cpu-hog, on: standby, after_s: 600, hold_s: 590}
  - {kind: cpu-hog, on: other-standby, after_s: 1200, hold_s: 590}
bounds: {write_gap: spared, read_gap: spared, redundancy: healthy, failovers: 0, removals: 0}
