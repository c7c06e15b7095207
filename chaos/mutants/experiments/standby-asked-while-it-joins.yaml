name: standby-asked-while-it-joins
promise: "A standby that is asked for its vote while it turns to a primary does the one or the other."
workloads: {direct: 20}
steady_s: 3
faults:
  # Else it stands 2 s after the old primary has gone, perhaps before it is cut off.
  - {kind: repmgrd-paused, on: other-standby, hold_s: 55}
  # It starts again and turns to the primary, for which it takes 10 s (hold-before-follow); the candidate, cut off a
  # moment later, holds no less and stands 2 to 4 s after that.
  - {kind: postmaster-killed, on: other-standby, after_s: 1}
  - {kind: members-cut, on: primary<>standby, after_s: 2, hold_s: 14}
  # It is away when the two meet: else it would win the next vote, with all that it has confirmed to the old primary.
  - {kind: members-cut, on: primary<>other-standby, after_s: 15, hold_s: 40}
  - {kind: members-cut, on: standby<>other-standby, after_s: 15, hold_s: 40}
