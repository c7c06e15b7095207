name: commits-cancelled
promise: "If clients cancel the commits of a primary that no standby hears, each row that was acknowledged or read survives."
workloads: {direct: 20, pgpool: 20, pooled: 20}
# Well below the time after which the primary fences itself, so that each workload cancels, reads and retries before it.
timeout_s: 1
steady_s: 3
faults:
  - {kind: members-cut, on: primary<>standbys, hold_s: 12}
