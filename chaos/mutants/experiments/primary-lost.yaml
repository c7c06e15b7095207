name: primary-lost
promise: "After the primary's pod is killed, pgpool routes writes to the new primary."
workloads: {pgpool: 20}
steady_s: 3
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: 18}
