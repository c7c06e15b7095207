name: node-busy
promise: "CPU saturation on the primary's node causes no failover."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: cpu-hog, on: primary, hold_s: 30}
bounds: {write_gap: spared, read_gap: spared, redundancy: healthy, removals: 0}
