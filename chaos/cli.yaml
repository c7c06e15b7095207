# What each command of `kube-flask chaos` is told, as argparse takes it. `type` is one of TYPES in cli.py, which also puts
# names in the place of EXPERIMENTS and MUTANTS.

# Of every command that breaks something.
target:
  --on: {choices: [kind, gke], help: "kind: the cluster of `kube-flask up` (default)"}
  --user: {type: name, metavar: ROLE,
    help: "on kind and gke: as whom the clients log in, to a database of the same name; default todo"}
  --database: {type: name, metavar: DB, help: to another one}
  --secret: {type: name, metavar: S, help: "with the role's `password`; default db-ROLE"}
  --dsn: {metavar: "postgresql://USER@HOST:PORT/DB",
    help: any PostgreSQL; several hosts with commas; the password may come from PGPASSWORD}
  --inject: {metavar: CMD, help: "with --dsn: the shell command that is the fault; it stands in the report"}
  --heal: {metavar: CMD, help: "with --dsn: the shell command that puts it right"}
  --ready: {metavar: CMD,
    help: "with --dsn: ends with 0 when all is well, as all standbys streaming; default: one host takes writes"}
  --no-sessions: {action: store_true, help: "with --dsn: no client keeps a connection open"}
  --project: {metavar: P, help: "with --on gke: the Google Cloud project's id"}
  --region: {metavar: R, help: "with --on gke: as it was told to `kube-flask up`"}
  --name: {help: "with --on gke: of the cluster"}
  --kubectl: {type: path, metavar: PATH, help: "with --on gke: another kubectl than ours"}
  --yes: {action: store_true, help: "with --on gke: do not ask before it is broken"}
  --dry-run: {action: store_true, help: "with --on gke: print every command, touch nothing"}

run:
  about: run an experiment and judge it
  experiment: {help: "a .yaml file, or one of EXPERIMENTS"}
  --repeats: {type: count, metavar: N, help: "until N valid runs of this release are there; default: one more"}
  --hold: {type: above 0, metavar: S, help: "seconds until a fault is healed, instead of the experiment's"}
  --bound: {type: above 0, metavar: S, help: "seconds that clients may wait, instead of the experiment's"}
  --load: {choices: LOADS, help: "what the servers are in the middle of when the first fault comes, instead of the experiment's"}
  --load-mb: {type: count, metavar: MB, help: "the size of a bulk load's table, instead of the experiment's"}
  --share: &share {type: share, default: 1.0, metavar: X,
    help: "of the experiment's clients, for a machine that all of them keep busy; stands in the report"}

saturated:
  about: "more and more clients keep the servers busy: nobody may be promoted; goes on where it stopped"
  --clients: {type: count, nargs: +, metavar: N, help: "default 8 and 64 with the profile `fast`, else 64"}
  --through: {choices: [direct, pgpool], nargs: +, default: [direct, pgpool],
    help: "default: one way after the other"}
  --seconds: {type: count, metavar: N, help: "of each run, half of it read-only; default 600"}
  --share: *share

soak:
  about: random faults, one to three at once, for some minutes
  --minutes: {type: above 0, default: 30.0, metavar: N, help: default 30}
  --seed: {type: int, default: 1, metavar: S, help: "the same seed, the same faults; default 1"}
  --first: {type: count, default: 1, metavar: N, help: begin with this round; default 1}
  --rounds: {type: count, metavar: N, help: "no more than so many; default: any number"}
  --single: {action: store_true,
    help: "one fault a round, each kind as often as the others; the next begins when all is well again"}
  --stop: {action: store_true, help: stop at the first round that does not pass}
  --share: *share

judge:
  about: judge stored histories again
  histories: {type: path, nargs: +, metavar: HISTORY}
  --json: {action: store_true, help: one JSON line each instead of words}

replay:
  about: break the same things again as a history tells
  history: {type: path, metavar: HISTORY}

report:
  about: one HTML file and one JSON over all histories
  histories: {type: path, nargs: "*", metavar: HISTORY,
    help: "files, or folders with judged histories; default: all in build/chaos"}
  --previous: {type: path, metavar: FILE, help: has no effect any more}
  --out: {type: path, metavar: FOLDER,
    help: where report.html and report.json go; default build/chaos/report}
  --again: {action: store_true, help: judge every history anew instead of trusting its verdict}
  --publish: {action: store_true,
    help: "also write docs/reference/results.md and README's rows from results/results.jsonl, after adding the lines of runs that have
      none there"}

heal:
  about: put right whatever any run left broken

disks:
  about: move the volumes of the kind cluster onto loop devices for several series with disk faults, or back
  action: {choices: [attach, detach], help: "`kube-flask chaos heal` detaches, too"}

mutants:
  about: take out one safety at a time and see its checker go red
  names: {nargs: "*", metavar: NAME, help: "default: all of MUTANTS"}
  --list: {action: store_true, help: "say what there is, and try nothing"}
  --ci: {action: store_true, help: the few that CI has time for; docs/ is left alone}
