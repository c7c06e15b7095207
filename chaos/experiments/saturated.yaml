name: saturated
promise: "Overloading the servers with clients causes no failover, and the primary does not fence itself."
workloads: {pgpool: 5, pgpool-session: 1, direct: 5, direct-session: 1, todos: 1, probe: 2}
crowd: {clients: 64, through: pgpool}
steady_s: 600
bounds: {promotions: 0, removals: 0}
