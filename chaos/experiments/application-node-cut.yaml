name: application-node-cut
promise: "If a node with a pooler pod stops answering, an application with only its Secret's options recovers in seconds."
workloads: {application: 4}
steady_s: 3
faults:
  - {kind: node-cut-sparing-dns, on: pgpool-a, hold_s: 25}
bounds: {recovery.connections: 10, recovery.http: 10, recovery.sessions: 20, redundancy: healthy}
