name: primary-cut-off-with-newcomer
promise: "An instance that has no vote yet does not count as a synchronous standby."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: member-pending, on: cluster, hold_s: 20}
  # The fourth instance runs on the primary's node, so it stays on the primary's side of the partition.
  - {kind: members-cut, on: primary<>standbys, then_s: 1, hold_s: 10}
