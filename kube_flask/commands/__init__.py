"""The table of the `kube-flask` commands. A command's module is imported only when that command runs.

Each module has `define(parser)`, which adds the options, and `run(args)`, which returns the exit code. It may also have
`parse(parser, arguments)`, which replaces `parser.parse_args`.

`kube_flask.__main__` reports what `run` raises: StepFailed (exit code 1), `argparse.ArgumentError(None, message)` for
options that do not go together (2), invalid settings (2) and Ctrl-C (130). For advice after Ctrl-C, `define` calls
`parser.set_defaults(after_interrupt=...)`.
"""

from typing import NamedTuple

__all__ = ["COMMANDS", "RESUME", "Command"]

RESUME = "run the same command again to resume"


class Command(NamedTuple):
    """One row of the table."""

    name: str
    module: str
    """The module's name below `kube_flask.commands`."""
    summary: str


COMMANDS = (
    Command("init", "init", "write my.yaml and cdk8s.yaml into this folder"),
    Command("import", "import_.command", "write my.yaml from a release of Bitnami's postgresql-ha chart"),
    Command("deploy", "deploy.command", "install or update kube-flask on your own cluster"),
    Command("status", "status", "show the cluster's health and which instance is primary"),
    Command("psql", "psql", "open a psql session on the primary"),
    Command("load", "load", "load a dump into a declared database"),
    Command(
        "sessions", "sessions.command", "show who uses the connections and who blocks whom; end a session"
    ),
    Command("switchover", "switchover", "make a standby the primary, without losing a write"),
    Command("reconnect", "reconnect", "recycle PgBouncer's server connections"),
    Command("backup", "backup", "take a backup now"),
    Command("backups", "backups", "list the backups and the recovery targets that they reach"),
    Command(
        "restore", "restore.command", "restore a table, a database or the whole cluster; test the backups"
    ),
    Command("clone", "clone.command", "make or refresh a staging copy from the backups"),
    Command("grow", "grow.command", "enlarge the volumes or change their StorageClass"),
    Command("rotate", "rotate.command", "rotate passwords and tokens online"),
    Command("upgrade", "upgrade", "upgrade to a new major version of PostgreSQL"),
    Command("move", "move", "migrate the data from another PostgreSQL server"),
    Command(
        "site", "site.command", "show the active and the standby site, switch between them, or take over"
    ),
    Command("unlock", "unlock", "promote an instance without a quorum; can lose data"),
    Command(
        "report", "report.command", "write a redacted archive with the status and logs, for a bug report"
    ),
    Command("uninstall", "uninstall.command", "remove an installation from its cluster"),
    Command("up", "up", "create a kind or GKE cluster and deploy kube-flask on it"),
    Command("down", "down", "delete the cluster that `up` created"),
    Command("synth", "synth", "generate the Kubernetes manifests in dist/, or a Helm chart"),
    Command("images", "images", "build and push the images that the manifests use"),
    Command("settings", "settings", "list every setting with its default and purpose"),
    Command("chaos", "chaos", "inject faults into a database and check what its clients saw"),
)
