name: primary-deposed-while-cut
promise: "A primary that is partitioned from all standbys soon stops answering, because they elect a new one."
workloads: {direct: 20}
steady_s: 3
faults:
  - {kind: members-cut, on: primary<>standbys, hold_s: 20}
bounds: {deposed: fenced}
