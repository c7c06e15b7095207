name: primary-deleted-while-archive-stopped
promise: "An unresponsive backup repository does not delay the switchover of a deleted primary."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: archive-stopped, on: cluster, hold_s: 45}
  - {kind: pod-deleted, on: primary, after_s: 25}
bounds: {write_gap: spared, redundancy: promoted}
