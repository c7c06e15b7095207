"""Without the demo application, its image is neither used nor built."""

from pathlib import Path

from cluster.__main__ import _with_image_settings, parser
from cluster.manifests import documents, image_names
from cluster.settings import Settings
from synth.output import write
from synth.settings.load import load

SETS = ["todo.enabled=false", "backup.kind=volume", "monitoring.exporter=true", "tls.mode=require"]


def test_the_manifests_use_the_two_images_that_are_built(tmp_path):
    write(load(sets=SETS), tmp_path)
    args = parser().parse_args(["images", *(f"--set={one}" for one in SETS)])
    built = _with_image_settings(args, Settings(root=Path("/r"), cache=tmp_path)).names
    assert image_names(documents(tmp_path)) == sorted(built)
    assert [name.partition(":")[0] for name in built] == ["kube-flask/postgres", "kube-flask/pgpool"]
