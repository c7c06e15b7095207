name: primary-lost
promise: "Writes through pgpool reach the next primary after the loss of the primary's pod."
workloads: {pgpool: 20}
steady_s: 3
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: 18}
