name: disks-slow
promise: "On disks limited to 25 MB/s, a 2 GB import, an index build and VACUUM FULL finish with no election and no dropped session."
workloads: {pgpool-patient: 5, pooled-patient: 5, direct-patient: 5}
load: import-index-vacuum
load_mb: 2048
steady_s: 5
faults:
  - {kind: disk-slow, on: all, hold_s: 5}    # and until the load has finished
bounds: {failovers: 0, ended_sessions: 0, redundancy: healthy, removals: 0}
