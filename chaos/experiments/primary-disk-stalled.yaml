name: primary-disk-stalled
promise: "If only the primary's disk stalls, a standby takes over within 20 s."
workloads: {pgpool: 2, pooled: 2, direct: 2}
steady_s: 5
faults:
  - {kind: disk-stalled, on: primary, hold_s: 35}
bounds: {failovers: 1, write_gap: 20, redundancy: healthy}
