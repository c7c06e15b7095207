name: standby-behind-its-readers
promise: "A browser reads its own writes even while a standby is not receiving them."
workloads: {todos: 10, todos-read: 20}
steady_s: 3
faults:
  - {kind: members-cut, on: primary<>standby, hold_s: 6}
  # The application keeps its few read sessions, which may all be on one standby. So each standby has its turn.
  - {kind: members-cut, on: primary<>other-standby, after_s: 10, hold_s: 6}
