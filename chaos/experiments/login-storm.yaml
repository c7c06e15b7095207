name: login-storm
promise: "If 150 clients open a new connection for every statement, there is no election and no dropped session."
workloads: {pgpool-patient: 5, pooled-patient: 5, direct-patient: 5}
steady_s: 5
faults:
  - {kind: login-storm, on: cluster, hold_s: 45}
bounds: {failovers: 0, ended_sessions: 0, write_gap: 15, redundancy: healthy, removals: 0}
