name: standby-disk-stalled
promise: "A standby whose disk stalls starts no election, and writers do not notice it."
workloads: {pgpool: 2, direct: 2, pgpool-patient: 5, pooled-patient: 5, direct-patient: 5}
steady_s: 5
faults:
  - {kind: disk-stalled, on: standby, hold_s: 30}
bounds: {failovers: 0, ended_sessions: 0, write_gap: spared, redundancy: healthy}
