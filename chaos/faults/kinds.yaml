# The kinds of fault, by name. An experiment selects one with the `kind` field of a fault.
#
# aims_at        what the fault's `on` names: `member` (a PostgreSQL instance), `pool` (a pooler pod), `node` (the node
#                of either), `link` (between two instances) or `cluster`
# how            KILL or STOP, and the processes of the pod that get the signal (PROCESSES in kinds.py); or the packets to
#                drop (DROP_RULES in kinds.py); or the name of a class or function in pods.py or nodes.py
# heals_itself   the cluster recovers without a heal, so the fault has no hold time; implied by KILL
# takes_node     no pod on the node is reachable during the fault, so no other fault may have the same target
# excludes       kinds that cannot be injected or healed during this fault, whatever their target
# last           injected after the other faults of a schedule, which need the API server to find their targets

postmaster-killed: {aims_at: member, how: KILL postmaster, summary: SIGKILL of the postmaster; the container stays up}
postmaster-paused: {aims_at: member, how: STOP postmaster, summary: "the postmaster hangs, its backends keep running"}
postgres-paused: {aims_at: member, how: STOP postgres, summary: all PostgreSQL processes hang}
backend-killed: {aims_at: member, how: KILL backend, summary: SIGKILL of one client's backend}
backend-paused: {aims_at: member, how: STOP backend, summary: one client's backend hangs}
repmgrd-killed: {aims_at: member, how: KILL repmgrd, summary: SIGKILL of repmgrd}
repmgrd-paused: {aims_at: member, how: STOP repmgrd, summary: repmgrd hangs}
agent-killed: {aims_at: member, how: KILL agent, summary: "SIGKILL of the node agent, so its container exits"}
agent-paused: {aims_at: member, how: STOP agent, summary: "the node agent hangs, PostgreSQL keeps running"}
pgpool-killed: {aims_at: pool, how: KILL pgpool, summary: SIGKILL of pgpool's main process}
pgpool-paused: {aims_at: pool, how: STOP all-of-pgpool, summary: all of a pod's pgpool processes hang}
pool-agent-killed: {aims_at: pool, how: KILL agent, summary: "SIGKILL of the pool agent, so its container exits"}
pool-agent-paused: {aims_at: pool, how: STOP agent, summary: "the pool agent hangs, pgpool keeps running"}
pod-lost:
  {aims_at: member, how: PodLost, heals_itself: true,
  summary: the pod is force-deleted and its containers are killed}
pod-deleted: {aims_at: member, how: PodDeleted, heals_itself: true, summary: the pod is deleted with its grace period}
pgpool-pod-lost:
  {aims_at: pool, how: PodLost, heals_itself: true,
  summary: a pooler pod is force-deleted and its containers are killed}
todo-pod-lost:
  {aims_at: cluster, how: todo_pod_lost, heals_itself: true,
  summary: an application pod is force-deleted and its containers are killed}
# These two exclude faults of pooler pods, because the pooler pod may run on the affected node.
node-killed:
  {aims_at: node, how: NodeKilled, takes_node: true, excludes: [pgpool-*, pool-*],
  summary: all processes on the node are killed at once}
node-paused:
  {aims_at: node, how: NodePaused, takes_node: true, excludes: [pgpool-*, pool-*],
  summary: "all processes on the node freeze, and later resume"}
node-cut: {aims_at: node, how: cut both, summary: the node's incoming and outgoing packets are dropped}
node-deaf: {aims_at: node, how: cut incoming, summary: the node's incoming packets are dropped}
node-mute: {aims_at: node, how: cut outgoing, summary: the node's outgoing packets are dropped}
# Excludes other node faults: pods on an unreachable node never finish terminating, so its drain would hang.
node-drained:
  {aims_at: node, how: NodeDrained, takes_node: true, excludes: [node-*],
  summary: the node is cordoned and its pods are evicted}
cpu-hog: {aims_at: node, how: CpuHog, summary: busy loops on every core}
link-cut:
  {aims_at: link, how: link nodes,
  summary: "the nodes of two instances are partitioned, one way (a>b) or both (a<>b)"}
link-lossy: {aims_at: link, how: link some, summary: "30 % of the packets between the nodes of two instances are lost"}
members-cut:
  {aims_at: link, how: link members,
  summary: "two instances are partitioned from each other only: clients, pgpool and DNS reach both"}
replication-cut:
  {aims_at: link, how: link servers,
  summary: "PostgreSQL traffic between two instances is dropped, but their agents reach each other"}
# Healing the two excluded kinds needs the API server.
api-server-stopped:
  {aims_at: cluster, how: ApiServerStopped, excludes: [node-killed, node-drained], last: true,
  summary: the API server's static pod is removed}
dns-stopped: {aims_at: cluster, how: dns, summary: packets to port 53 are dropped on every node}
archive-stopped:
  {aims_at: cluster, how: archive, summary: packets to the backup repository are dropped on every node}
