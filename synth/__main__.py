"""The command line of `python -m synth`: generate the Kubernetes manifests for the given settings."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from kube_flask.synth.helm.output import NAMESPACE, default_folder, write_chart
from kube_flask.synth.output import write
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.published_images import load_with_published_images
from kube_flask.synth.toolchain import ToolchainError
from kube_flask.typed import typed

__all__ = ["define", "main", "run"]


def main(argv: Sequence[str] | None = None) -> int:
    """Run the cdk8s app, which never reads my.yaml. Return 2 for invalid settings or a missing tool."""
    parser = argparse.ArgumentParser(prog="python -m synth")
    define(parser)
    try:
        return run(parser.parse_args(argv))
    except (UsageError, ToolchainError) as error:
        print(typed(f"synth: {error}"), file=sys.stderr)
        return 2


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Generate the Kubernetes manifests for the given settings."
    parser.add_argument(
        "--preset", choices=sorted(PRESETS), help="start from this predefined set of settings"
    )
    parser.add_argument(
        "--settings",
        type=Path,
        action="append",
        metavar="FILE",
        help="YAML, TOML or JSON settings file; may be repeated, and later files override earlier ones",
    )
    parser.add_argument(
        "--set",
        dest="sets",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="override one setting, such as postgres.nodes=5; may be repeated",
    )
    parser.add_argument(
        "--format",
        choices=("manifests", "helm"),
        default="manifests",
        help="helm writes a chart in which the settings are fixed (default: manifests)",
    )
    parser.add_argument(
        "--out",
        type=Path,
        metavar="DIR",
        help="output folder (default: $CDK8S_OUTDIR, else dist; for a chart, charts/[NAME-]kube-flask); "
        "- prints to stdout, for `kubectl apply -f -`",
    )
    parser.add_argument(
        "--allow-failpoints",
        action="store_true",
        help="for tests only: accept failpoints.* settings, which disable safety mechanisms and can lose data",
    )
    parser.add_argument(
        "--allow-unsafe-timing",
        action="store_true",
        help="for measurements only: accept unsafe timeouts and the timing profile bitnami",
    )


def run(args: argparse.Namespace) -> int:
    """Write the manifests. Raises UsageError and ToolchainError."""
    # cdk8s-cli passes its output folder in this variable.
    out = args.out or Path(os.environ.get("CDK8S_OUTDIR") or "dist")
    allowed = ["failpoints.allowed=true"] if args.allow_failpoints else []
    allowed += ["timing.allow_unsafe=true"] if args.allow_unsafe_timing else []
    # Python decodes arguments with the locale's encoding, which may be ASCII.
    sets = [one.encode(errors="surrogateescape").decode(errors="surrogateescape") for one in args.sets]
    settings = load_with_published_images(args.preset, args.settings, [*sets, *allowed])
    if args.format == "helm":
        if str(out) == "-":
            raise UsageError("--out -: a chart needs a folder; `helm template` prints its manifests")
        # The first load has reported errors and warnings in the user's own terms.
        sets += [*allowed, f"namespace={NAMESPACE}"]
        settings = load_with_published_images(args.preset, args.settings, sets, lambda warning: None)
        out = args.out or default_folder(settings)
    elif str(out) == "-":
        # Manifests are UTF-8 in every locale.
        sys.stdout.buffer.write(stream(settings).encode())
        return 0
    names = (write_chart if args.format == "helm" else write)(settings, out)
    print(f"synth: {len(names)} files in {out}")
    return 0


def stream(settings: Settings) -> str:
    """Return all manifests as one YAML stream, in file order. Raises UsageError and ToolchainError."""
    with tempfile.TemporaryDirectory(prefix="kube-flask-synth-") as staging:
        texts = [(Path(staging) / name).read_text("utf-8") for name in write(settings, Path(staging))]
    return "---\n".join(text for text in texts if text)


if __name__ == "__main__":
    sys.exit(main())
