"""A deterministic simulation of three or five real instance agents. `python -m ha.tests.simulation -h` runs it.

A schedule is one run. Its seed decides the scenario, the faults, every latency and the order of all threads.

| file | job |
|---|---|
| scenarios.py, faults.py | what happens to the cluster, and what must hold afterwards |
| dead_ends.py, anything.py | failing steps (steps.py), lost volumes and requests (commands.py) |
| operator.py | reads `ha status`, and runs the command that it names |
| ledger.py | the safety checks on every acknowledged write and every promotion |
| cluster.py, rollout.py | pods, the kubelet, repmgrd's hooks, and the StatefulSet controller |
| postgres.py, network.py | the models of PostgreSQL, its disk, and HTTP |
| fakes.py, volume.py, programs.py, upgrades.py, background.py | the fakes; patches.py lists what they replace |
| scheduler.py, primitives.py | the clock, and threads that run one at a time |
| planted_bugs.py | bugs that the simulation must find |

Not simulated: the backup repository, sites, read replicas, the pooler pods, and partial WAL records.
"""
