name: two-of-five-cut-off
promise: "After scaling from three to five instances, the primary and one standby cannot acknowledge a write alone."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: members-added, on: cluster, hold_s: 25}
  # The fourth instance runs on the primary's node, so it stays on the primary's side of the partition.
  - {kind: members-cut, on: primary<>standbys, then_s: 1, hold_s: 12}
