name: longer-branch-returns
promise: "An old primary's unacknowledged WAL, however long, never wins over writes that its successor acknowledged."
workloads: {direct: 20}
steady_s: 3
faults:
  # The isolated primary writes unacknowledged WAL (failpoint long-branch) and fences itself. Its successor writes less.
  - {kind: members-cut, on: primary<>standbys, hold_s: 20}
  # The successor is cut off before the old primary returns, so the old primary and the remaining standby hold an
  # election. They may need several attempts, with a backoff of up to 16 s.
  - {kind: node-cut, on: primary, after_s: 14, hold_s: 50}
