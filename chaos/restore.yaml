name: restore
promise: "Point-in-time recovery works to a recovery target between two failovers."
workloads: {pgpool: 20, pgpool-session: 2, direct: 10, direct-session: 2}
steady_s: 10
faults:
  - {kind: pod-lost, on: primary}
  - {kind: pod-lost, on: primary}
bounds: {write_gap: promoted}
