"""A cdk8s app that gives a Deployment its own highly available database.

    python guestbook.py [SETTINGS_FILE]
    kubectl apply --server-side -f dist

The optional file replaces the settings below, and must declare the database `guestbook` too.
"""

import sys

from kube_flask import PostgresCluster

# kube_flask comes first, so that cdk8s uses the Node.js that pip installed with it.
# isort: split
import cdk8s
import cdk8s_plus_33 as kplus

SETTINGS = {
    # Small resource requests, and no need for three nodes. Remove this for production.
    "preset": "single-node",
    "databases": {"guestbook": {}},
}
# psql reads PGHOST, PGUSER, PGPASSWORD and PGDATABASE, which are keys of the role's Secret.
PROGRAM = """
trap exit TERM
while true; do
  psql --quiet --command 'CREATE TABLE IF NOT EXISTS visits (at timestamptz DEFAULT now())' \\
    --command 'INSERT INTO visits DEFAULT VALUES'
  sleep 5
done
"""

app = cdk8s.App()
chart = cdk8s.Chart(app, "guestbook", namespace="guestbook", disable_resource_name_hashes=True)

database = PostgresCluster(chart, "database", sys.argv[1] if sys.argv[1:] else SETTINGS)

deployment = kplus.Deployment(
    chart, "web", replicas=1, pod_metadata=cdk8s.ApiObjectMetadata(labels=database.client_labels)
)
deployment.add_container(
    # Your own image goes here. The cluster's PostgreSQL image is at hand, and it has psql.
    image=database.settings.image("postgres"),
    image_pull_policy=kplus.ImagePullPolicy.IF_NOT_PRESENT,
    command=["sh", "-c", PROGRAM],
    env_from=[kplus.Env.from_secret(database.secret("guestbook"))],
    resources=kplus.ContainerResources(cpu=kplus.CpuResources(request=kplus.Cpu.millis(10))),
    security_context=kplus.ContainerSecurityContextProps(user=999, group=999),
)

app.synth()
