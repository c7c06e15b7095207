name: pool-node-killed
promise: "If the node of one pooler pod dies, the other pooler pod keeps serving clients."
workloads: {pgpool: 20}
steady_s: 3
faults:
  # The node may also run the primary, so hold the fault for longer than a failover from a dead node may take.
  - {kind: node-killed, on: pgpool-a, hold_s: 80}
bounds: {write_gap: cut_off}
