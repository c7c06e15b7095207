name: standby-parted-from-primary
promise: "A standby that missed writes during a partition is not promoted without them when the primary's agent hangs."
workloads: {direct: 20}
steady_s: 3
faults:
  # The standby loses replication 3 s after the cut, and waits 5 s for the better candidate. It then starts an election,
  # and wins it in the mutant. The primary's agent is paused 3 s before, so that it cannot win the role back, which would
  # make the final primary random. The up-to-date standby would start its own election 6 s after that pause.
  - {kind: members-cut, on: primary<>other-standby, hold_s: 14}
  - {kind: agent-paused, on: primary, after_s: 5, hold_s: 12}
