name: primary-lost-while-archive-stopped
promise: "WAL that a failed primary had not archived can still be restored."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: archive-stopped, on: cluster, hold_s: 30}
  - {kind: pod-lost, on: primary, after_s: 27}
  # The recovery target is marked just before the last fault.
  - {kind: pod-lost, on: standby}
