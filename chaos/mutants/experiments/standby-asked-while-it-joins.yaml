name: standby-asked-while-it-joins
promise: "A standby that is asked for its vote while it starts to follow a primary either votes or follows, never both."
workloads: {direct: 20}
steady_s: 3
faults:
  # Without this pause, the other standby would start an election 2 s after losing the primary, perhaps before its cut.
  - {kind: repmgrd-paused, on: other-standby, hold_s: 55}
  # The other standby restarts and takes 10 s to follow the primary (failpoint hold-before-follow). The candidate is cut
  # off a moment later, has at least as much WAL, and starts an election 2 to 4 s after that.
  - {kind: postmaster-killed, on: other-standby, after_s: 1}
  - {kind: members-cut, on: primary<>standby, after_s: 2, hold_s: 14}
  # Isolate the other standby when the two primaries meet. Otherwise it would win the next election and preserve the
  # writes that it acknowledged to the old primary.
  - {kind: members-cut, on: primary<>other-standby, after_s: 15, hold_s: 40}
  - {kind: members-cut, on: standby<>other-standby, after_s: 15, hold_s: 40}
