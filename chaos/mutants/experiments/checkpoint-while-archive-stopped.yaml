name: checkpoint-while-archive-stopped
promise: "WAL that is written while the backup repository is down outlasts checkpoints, and can be restored."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: archive-stopped, on: cluster, hold_s: 80}
  # The recovery target is marked just before the last fault.
  - {kind: pod-lost, on: standby}
