name: standby-restarted-in-a-vote
promise: "A standby that restarts after voting still does not acknowledge the old primary's WAL."
workloads: {direct: 20}
steady_s: 3
faults:
  # The voter loses replication first, so that the candidate has all of the voter's WAL. The voter still reaches the
  # primary's agent, and so starts no election itself. The 4 s allow for a cut that is late on a busy machine.
  - {kind: replication-cut, on: primary<>other-standby, hold_s: 14}
  - {kind: members-cut, on: primary<>standby, after_s: 4, hold_s: 32}
  # The vote is cast 3 to 5 s after the second cut, and the winner is promoted 15 s later (failpoint
  # hold-before-promote).
  - {kind: agent-killed, on: other-standby, after_s: 11}
  # Isolate the old primary before that promotion. Otherwise it would learn of the winner, win the next election with the
  # voter, and so preserve the writes that it has acknowledged.
  - {kind: members-cut, on: primary<>other-standby, after_s: 18, hold_s: 18}
