name: standby-parted-from-primary
promise: "A standby that missed writes during a partition is not promoted without them when the primary's agent hangs."
workloads: {direct: 20}
steady_s: 3
faults:
  # The standby starts an election 2.2 s after the cut, and wins it in the mutant. The primary's agent is paused so that
  # it cannot win the role back 1 s later, which would make the final primary random. The pause comes 1 s late, or else
  # the up-to-date standby would start an election just as early.
  - {kind: members-cut, on: primary<>other-standby, hold_s: 8}
  - {kind: agent-paused, on: primary, after_s: 1, hold_s: 12}
