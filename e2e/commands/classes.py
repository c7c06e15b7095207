"""What becomes of each command that the manual prints. In a command's text, … stands for any part.

A command needs no entry if ha_forms.py has it, or if a test in this folder passes it to `user.type`.
"""

from dataclasses import dataclass

from e2e.commands.ha_forms import NO_MOVE, NO_UPGRADE
from e2e.commands.judges import FOLDERS, RESTART
from e2e.commands.user import Expected

__all__ = ["ELSEWHERE", "LEFT_OUT", "NAMES", "ORDINARY", "Elsewhere"]

BACKED_UP = Expected("is complete", is_slow=True)
MOVES = (
    *("", " [--json]", " --wait", " restart", " restart --wait", " switch", " switch --disconnect"),
    *(" reopen", " reopen --without-copy", " stop", " start", " compare"),
)
ORDINARY = {
    "kubectl get pods": Expected("postgres-0"),
    "kubectl -n kube-flask get events": Expected(),
    "kubectl -n kube-flask get service pgpool-rw pgpool-ro": Expected("pgpool-ro"),
    "kubectl -n kube-flask logs -l app.kubernetes.io/name=create-secret": Expected(),
    "kubectl -n kube-flask rollout status statefulset/postgres --timeout=10m": Expected("complete"),
    "kubectl -n kube-flask exec -it postgres-0 -- ha --help": Expected("switchover"),
    "kubectl annotate pod POD kube-flask/replace-last-": Expected(),
    "kubectl annotate pod POD kube-flask/away-": Expected(),
    "kubectl delete pod POD": Expected(changes=RESTART),
    "kubectl -n kube-flask delete pod postgres-0 --grace-period=0 --force": Expected(changes=RESTART),
    "kubectl -n kube-flask rollout restart statefulset/postgres": Expected(changes=RESTART),
    "kubectl -n kube-flask rollout restart statefulset": Expected(changes=RESTART),
    "kube-flask status": Expected("healthy"),
    "kube-flask psql --database shop --role shop -- …": Expected(r"current_user\s+-+\s+shop"),
    "kube-flask status --json": Expected('"healthy": true'),
    "kube-flask status --decisions": Expected("postgres-0"),
    "kube-flask switchover": Expected(changes=RESTART),
    "kube-flask switchover postgres-0": Expected(changes=RESTART),
    "kube-flask reconnect": Expected("pooler pod"),
    "kube-flask reconnect shop": Expected("pooler pod"),
    "kube-flask backup": BACKED_UP,
    "kube-flask backup --full": BACKED_UP,
    "kube-flask backup [--full]": BACKED_UP,
    "kube-flask backup --name before-the-migration": BACKED_UP,
    "kube-flask backup --namespace kube-flask --installation ''": BACKED_UP,
    "kube-flask backups --namespace kube-flask --name ''": Expected("any time"),
    "kube-flask restore --done --yes": Expected(changes=(FOLDERS,)),
    "kube-flask restore --done": Expected("nothing to delete"),
    "kube-flask unlock": Expected("name the instance", exits=(1,)),
    "kube-flask upgrade": NO_UPGRADE,
    "kube-flask upgrade --check": NO_UPGRADE,
    # e2e/test_move.py runs the steps of a move.
    **{f"kube-flask move{rest}": NO_MOVE for rest in MOVES},
    "kube-flask sessions": Expected("postgres-0"),
    "kube-flask psql --instance postgres-1 …": Expected("pg_last_wal_replay_lsn"),
    "echo … | kube-flask psql --database shop -- -At": Expected(r"\d\n$"),
    "kube-flask report": Expected("wrote kube-flask-report", is_slow=True),
    "kube-flask status --namespace kube-flask --name ''": Expected("healthy"),
    "kube-flask sessions --namespace kube-flask --name ''": Expected("postgres-0"),
    "kube-flask restore --test --namespace kube-flask --name ''": Expected("test passed", is_slow=True),
    "kube-flask psql … FROM pg_database'": Expected(r"\d\|postgres"),
    "kube-flask psql -- -c 'ALTER ROLE ALL RESET …": Expected("ALTER ROLE"),
    "kubectl -n kube-flask exec sts/postgres -c postgres -- ha status": Expected("healthy"),
    "kubectl get nodes": Expected("Ready"),
    "kubectl -n kube-flask get cronjob restore-test": Expected("False"),
    "kubectl -n kube-flask get secret kube-flask-tls … -enddate": Expected("notAfter="),
    "kubectl -n kube-flask logs -l app.kubernetes.io/name=certificates": Expected(),
    "kubectl -n kube-flask logs POD --tail=50": Expected(r"\d:\d"),
    # A container that has never restarted has no previous log.
    "kubectl -n kube-flask logs POD --previous --tail=50": Expected(
        r"previous terminated|\d:\d", exits=(0, 1)
    ),
    "kubectl -n kube-flask delete pod POD": Expected(changes=RESTART),
    "kubectl -n kube-flask scale deployment/pgpool --replicas=2": Expected("scaled"),
    "kubectl -n kube-flask scale statefulset/backup --replicas=1": Expected("scaled"),
    "kube-flask rotate": Expected(changes=RESTART),
    "kube-flask synth": Expected(),
    "kubectl apply --server-side -f dist": Expected(),
    "kubectl apply --server-side --force-conflicts -f dist": Expected(),
    "kube-flask synth --format helm": Expected(),
    "kube-flask synth --set monitoring.alerts=true --out - | yq …": Expected(),
    # kind's StorageClass cannot expand volumes. e2e/test_grow.py simulates one that can.
    "kube-flask grow 20Gi --context NAME": Expected("allowVolumeExpansion", exits=(1,)),
    # kind has only one StorageClass. e2e/test_storage_class.py adds another.
    "kube-flask grow --class fast --context NAME": Expected("there is no StorageClass fast", exits=(1,)),
    "kubectl -n kube-flask patch pvc store-backup-0 …": Expected("must support resize", exits=(1,)),
}
"""Commands that need no preparation. test_printed.py types each on a healthy installation; POD is the primary's."""


@dataclass(frozen=True)
class Elsewhere:
    """Another test reads these sections' code blocks from a page, and runs them."""

    test: str
    page: str
    sections: dict[str, str]
    """Maps each heading to the code in the test's file that runs it."""


ELSEWHERE = (
    Elsewhere(
        "e2e/test_manual.py",
        "README.md",
        {"1. Deploy to your own cluster": 'user.follow(README, "1. Deploy to your own cluster")'},
    ),
    Elsewhere(
        "e2e/test_manual.py",
        "docs/how-to/connect.md",
        {
            "A database of your own": "user.follow(CONNECT, OWN",
            "Change the password": 'user.follow(CONNECT, "Change the password")',
            "psql": "command_with(CONNECT, 'psql', 'psql')",
        },
    ),
    Elsewhere(
        "e2e/test_manual.py",
        "docs/how-to/install.md",
        {"Remove it with kubectl": 'follow(INSTALL, "Remove it with kubectl")'},
    ),
    Elsewhere("docs/tests/test_install_page.py", "docs/how-to/install.md", {"Only Python": "PAGE[PYTHON]"}),
    Elsewhere("e2e/test_compose.py", "docs/how-to/install.md", {"docker compose": "typist.run(until_down)"}),
    Elsewhere(
        "e2e/support/single_node.py",
        "docs/how-to/install.md",
        {
            "One node on kind": "run(commands[first])",
            "One node of your own": "by_hand.run(commands[heading])",
            "Remove it": "for heading in DOWN",
        },
    ),
    Elsewhere(
        "e2e/test_gitops_commands.py",
        "docs/how-to/delivery.md",
        {"Sync, suspend and resume": 'tool.type("sync now"'},
    ),
    Elsewhere(
        "e2e/test_disaster_recovery.py",
        "docs/how-to/disaster-recovery.md",
        {"Restore into a new cluster": "operator.type(SECRETS.text)\n    operator.type(APPLY)"},
    ),
    Elsewhere(
        "e2e/test_node_loss.py",
        "docs/how-to/node-failure.md",
        {
            heading: f'documented("{heading}")'
            for heading in (
                "Replace a node that never returns",
                "If the volume was on that node",
                "The backup repository",
            )
        },
    ),
    Elsewhere(
        "kube_flask/commands/import_/tests/test_steps.py",
        "docs/how-to/bitnami.md",
        {"Import the release": 'PAGE["Import the release"]', "1. Add kube-flask": "PAGE[ADD]"},
    ),
    Elsewhere(
        "e2e/test_from_bitnami.py",
        "docs/how-to/dump.md",
        {
            "Start a migration pod": "run_section(POD)",
            "Stop the application and copy": "run_section(COPY, give_up)",
            "Start the application": "run_section(START)",
        },
    ),
    Elsewhere(
        "e2e/test_move.py",
        "docs/how-to/move.md",
        {
            "2. Declare the databases,…": "for heading in (DECLARE, PASSWORDS)",
            "3. Copy the passwords": "for heading in (DECLARE, PASSWORDS)",
            "4. Wait for the copy": "follow(WAIT)",
            "5. Point the applications…": "follow(POINT)",
            "6. Switch": "follow(SWITCH)",
            "7. Clean up": "follow(CLEAN_UP)",
        },
    ),
    Elsewhere(
        "ha/move/tests/test_way_back.py",
        "docs/how-to/move.md",
        {"If the schema or large objects…": "sections(PAGE)[WITH_A_DUMP]"},
    ),
)

LEFT_OUT = {
    "It needs a Google Cloud project.": (
        "gcloud …",
        "kube-flask … --on gke…",
        "kube-flask deploy --context gke_…",
        "make gke …",
        "kubectl describe nodes",
        "kubectl get pods --namespace kube-flask --output wide",
    ),
    "It needs a registry, a package index or the repository's public address.": (
        "git clone …",
        "pipx install --python python3.15 git+…",
        "pipx upgrade kube-flask",
        "pipx install --force --python python3.15 git+…",
        "pip install git+…",
        "pip install .",
        "npm install -g cdk8s-cli",
        "docker login",
        "kube-flask images --update",
        "gh attestation verify …",
    ),
    "It creates or deletes the cluster on which the tests run.": (
        "make up",
        "kube-flask up",
        "kube-flask down…",
    ),
    "It sets up the checkout or the shell, or removes the program under test.": (
        "cd kube-flask",
        "make install",
        "source .venv/bin/activate",
        "export KUBECONFIG=…",
        "pipx uninstall kube-flask",
    ),
    "It runs the tests themselves.": ("make test", "make e2e-full …", "pytest e2e…"),
    "It measures for hours, and rewrites results/.": (
        "make prove…",
        "make bench…",
        "kube-flask chaos run … --repeats 20 --share 0.5",
        "kube-flask chaos soak --share 0.5",
    ),
    "It refuses to run while tests use the cluster. They run the same experiment in their own process.": (
        "kube-flask chaos run pod-lost",
        "kube-flask chaos pairs …",
    ),
    "It needs minikube.": ("minikube ip",),
    "It needs OpenShift's security context constraints.": ("kubectl -n pg create rolebinding nonroot …",),
    "It needs Argo CD's API server, and the tests run only its controller.": ("argocd app terminate-op …",),
}
"""The commands that no test types as printed, by reason. Here, … may match several commands."""

NAMES = {
    "kube-flask backups --forget",
    "kube-flask restore --in-place",
    "helm list",
    "helm rollback",
    "helm test",
    "helm test --logs",
    "helm upgrade",
    "kube-flask chaos",
    "kube-flask chaos …",
    "kube-flask clone",
    "kube-flask deploy",
    "kube-flask grow",
    "kube-flask import",
    "kube-flask load",
    "kube-flask restore",
    "kube-flask rotate --role",
    "kubectl apply",
    "kubectl apply --server-side",
    "kubectl apply --server-side -f",
    "kubectl apply -f",
    "kubectl drain",
    "kubectl exec",
    "kubectl kube-flask COMMAND",
    "kubectl scale",
    "pg_dump --exclude-schema=repmgr",
    "pg_dump --jobs",
    "pg_upgrade --check",
    "pg_upgrade --link",
    "pg_upgrade --swap",
    "pipx install --force --python python3.15",
    "repmgr standby promote",
}
"""Inline code that only names a command: it lacks required arguments, or says what the agent runs."""
