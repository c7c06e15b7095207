name: disks-stalled
promise: "If all disks stall for 25 s, commits wait, with no election and no dropped session."
workloads: {pgpool-patient: 5, pooled-patient: 5, direct-patient: 5}
steady_s: 5
faults:
  - {kind: disk-stalled, on: all, hold_s: 25}
bounds: {failovers: 0, ended_sessions: 0, write_gap: 35, redundancy: healthy, removals: 0}
