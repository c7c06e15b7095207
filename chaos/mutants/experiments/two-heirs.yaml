name: two-heirs
promise: "Unacknowledged WAL of a failed primary does not conflict with the WAL that its successor archives."
workloads: {direct: 20}
steady_s: 3
faults:
  # The first successor gets no acknowledgement from the other standby or the old primary. All can still archive WAL.
  - {kind: replication-cut, on: standby<>other-standby, hold_s: 75}
  - {kind: members-cut, on: primary<>standbys, after_s: 1, hold_s: 55}
  # The successor is killed before the old primary returns and holds an election with the other standby.
  - {kind: node-killed, on: primary, after_s: 40, hold_s: 30}
  # The recovery target is marked just before the last fault.
  - {kind: pod-lost, on: standby}
