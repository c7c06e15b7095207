name: command
promise: "The fault that --inject causes in the PostgreSQL at --dsn loses no acknowledged write."
workloads: {ledger: 20, ledger-session: 20, ledger-read: 10}
steady_s: 5
faults:
  - {kind: command, on: endpoint, hold_s: 5}
bounds: {write_gap: restarted, read_gap: restarted}
