name: pooled-pgpool-lost
promise: "A pool may vanish under clients of the pooled address: they go on with another one after a moment."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pgpool-pod-lost, on: pgpool-a}
bounds: {write_gap: spared, redundancy: healthy, failovers: 0}
