name: logins-blocked
promise: "While new logins hang, the status is not healthy."
# Each abandoned login holds a connection until the fault ends, so the rates are low.
workloads: {pgpool: 0.5, direct: 0.5}
steady_s: 3
faults:
  # Every instance keeps its role and its replication, so only a check of logins can notice this fault.
  - {kind: logins-slow, on: cluster, hold_s: 35}
bounds: {write_gap: cut_off}
