"""Without the demo application, its image is neither used nor built."""

from pathlib import Path

from kube_flask.__main__ import parse
from kube_flask.base.manifests import documents, image_names
from kube_flask.base.settings import Settings
from kube_flask.commands.shared_options import with_image_settings
from kube_flask.synth.output import write
from kube_flask.synth.settings.load import load

SETS = ["todo.enabled=false", "backup.kind=volume", "monitoring.exporter=true", "tls.mode=require"]


def test_the_manifests_use_the_two_images_that_are_built(tmp_path):
    write(load(sets=SETS), tmp_path)
    args = parse("images", [*(f"--set={one}" for one in SETS)])
    built = with_image_settings(args, Settings(root=Path("/r"), cache=tmp_path)).names
    assert image_names(documents(tmp_path)) == sorted(built)
    assert [name.partition(":")[0] for name in built] == ["kube-flask/postgres", "kube-flask/pgpool"]
