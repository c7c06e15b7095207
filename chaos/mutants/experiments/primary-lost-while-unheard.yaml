name: primary-lost-while-unheard
promise: "If a primary is partitioned from its standbys and then killed, no acknowledged write is lost."
workloads: {direct: 20, pgpool: 5, pgpool-read: 5}
steady_s: 3
faults:
  - {kind: members-cut, on: primary<>standbys, hold_s: 6}
  - {kind: pod-lost, on: primary, then_s: 1.5}
