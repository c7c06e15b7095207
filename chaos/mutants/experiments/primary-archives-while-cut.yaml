name: primary-archives-while-cut
promise: "Unacknowledged WAL of an isolated primary does not conflict with the WAL that its successor archives."
workloads: {direct: 20}
steady_s: 3
faults:
  # The isolated primary still reaches the backup repository. Its successor reads the archive 10 s after the promotion.
  - {kind: members-cut, on: primary<>standbys, hold_s: 20}
  # The recovery target is marked just before the last fault.
  - {kind: pod-lost, on: standby}
