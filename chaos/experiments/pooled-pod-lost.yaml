name: pooled-pod-lost
promise: "The primary's pod may vanish under clients of the pooled address: they go on with its successor and nothing acknowledged is lost."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: promoted, redundancy: healthy, deposed: fenced}
