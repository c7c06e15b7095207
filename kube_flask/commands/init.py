"""`kube-flask init`: writes my.yaml and cdk8s.yaml into the current folder."""

import argparse
from pathlib import Path

from kube_flask.synth.settings.published_images import published
from kube_flask.synth.settings.sources import UsageError
from kube_flask.typed import typed

__all__ = ["define", "run"]

OWN_IMAGES = """\
# Required: the registry to which `kube-flask deploy` pushes the images, and from which the nodes pull them.
# pull_secret names a Secret in the database's namespace. Leave it out if the nodes need no login.
# images: {registry: registry.example.org/team, pull_secret: registry-login}
"""
PUBLISHED_IMAGES = """\
# The images come from {registry}. To build your own instead, name a registry:
# images: {{registry: registry.example.org/team, pull_secret: registry-login}}
"""
SETTINGS = """\
# The settings of your database. `kube-flask settings` lists all of them, and `kube-flask deploy` applies them.

{images}
# Each database gets an owner role of the same name, and a Secret with its login, here db-app.
databases:
  app: {{}}

# Choose these before the first deploy. Later, the volumes can change only with `kube-flask grow`.
namespace: kube-flask
storage:
  size: 10Gi
  # class_name: fast

# Backups go to a volume of twice storage.size, which does not survive this Kubernetes cluster. A bucket does.
# It needs a Secret with your passphrase as its key `password`.
# backup: {{kind: gcs, bucket: acme-db, passphrase_secret: backup-passphrase}}

# The size of each of the three instances. PostgreSQL's memory parameters are derived from it.
# postgres: {{resources: {{cpu: 2, memory: 8Gi}}}}

# With 3 to 6 nodes, give each node a pooler pod. Otherwise a driver without timeouts hangs for minutes when the node of
# its pooler pod fails. `replicas` is the number of nodes. This needs Kubernetes 1.34 and a Service proxy that honours
# PreferSameNode, such as kube-proxy.
# pgpool: {{node_local: true, replicas: 3}}
"""
CDK8S = """\
# `cdk8s synth` reads my.yaml and writes the manifests to dist/, as `kube-flask synth` does.
language: python
# Not dist: cdk8s-cli deletes this folder before it starts the app, so any failure would leave dist/ empty.
output: build/cdk8s
app: >-
  if [ "$CDK8S_OUTDIR" = build/cdk8s ];
  then kube-flask synth --out dist && mkdir -p build/cdk8s && cp dist/*.k8s.yaml build/cdk8s;
  else kube-flask synth; fi
"""


def define(parser: argparse.ArgumentParser) -> None:
    """Describe the command, which has no options."""
    parser.description = (
        "Write a commented my.yaml and a cdk8s.yaml into the current folder. Existing files are kept."
    )


def run(args: argparse.Namespace) -> int:
    """Write the files that do not exist yet. Raises UsageError if the folder is not writable."""
    registry = published().get("images.registry")
    images = PUBLISHED_IMAGES.format(registry=registry) if registry else OWN_IMAGES
    for name, text in (("my.yaml", SETTINGS.format(images=images)), ("cdk8s.yaml", CDK8S)):
        try:
            with Path(name).open("x") as file:
                file.write(text)
        except FileExistsError:
            print(f"init: kept the existing {name}")
        except OSError as error:
            raise UsageError(f"{name} cannot be written ({error.strerror})") from None
        else:
            print(f"init: wrote {name}")
    edit = "review my.yaml" if registry else "set images.registry in my.yaml"
    print(typed(f"next: {edit}, then run kube-flask deploy --context NAME"))
    return 0
