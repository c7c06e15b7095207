name: login-storm
promise: "If 150 clients open a new connection for every statement, there is no election and no dropped session."
# The last three log in for every write, so that the checker false-healthy sees it if the storm locks new clients out.
workloads: {pgpool-patient: 5, pooled-patient: 5, direct-patient: 5, pgpool: 0.5, pooled: 0.5, direct: 0.5}
timeout_s: 10
steady_s: 5
faults:
  - {kind: login-storm, on: cluster, hold_s: 45}
bounds:
  {failovers: 0, ended_sessions: 0, write_gap: 15, write_gap.pgpool: 60, write_gap.pooled: 60, write_gap.direct: 60,
  redundancy: healthy, removals: 0}
