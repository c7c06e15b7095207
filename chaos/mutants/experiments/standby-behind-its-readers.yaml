name: standby-behind-its-readers
promise: "A browser reads its own writes even while a standby is not receiving them."
workloads: {todos: 10, todos-read: 20}
steady_s: 3
faults:
  - {kind: members-cut, on: primary<>standby, hold_s: 6}
