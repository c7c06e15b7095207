name: logins-slow
promise: "If new logins hang for 35 s, there is no election, and open sessions on ports 5432 and 6432 are neither dropped nor delayed."
# `direct` logs in for every write, so that the checker false-healthy sees the outage. Each abandoned login holds a
# connection until the fault ends, so its rate is low.
workloads: {pgpool-patient: 5, pooled-patient: 5, direct-patient: 5, direct: 0.5}
steady_s: 5
faults:
  - {kind: logins-slow, on: cluster, hold_s: 35}
bounds: {failovers: 0, ended_sessions: 0, write_gap: 3, write_gap.direct: 45, redundancy: healthy}
