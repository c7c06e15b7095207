import re
from pathlib import Path
from typing import Any

import pytest

from kube_flask.__main__ import main
from kube_flask.gke.tests.examples import SETTINGS, made

WRONG: list[tuple[dict[str, Any], str]] = [
    ({"project": ""}, "--project is ''; use the project ID"),
    ({"project": "My Shop"}, "--project is 'My Shop'"),
    ({"region": "us-central1-a"}, "which is a zone; use its region, us-central1"),
    ({"region": "Iowa"}, "--region is 'Iowa'; use a region such as us-central1"),
    ({"name": "x" * 25}, "use at most 24 characters from a-z"),
    ({"name": "../x"}, "--name is '../x'"),
    ({"zones": ("us-central1-a", "us-east1-b")}, "--zones has 'us-east1-b'; use zones of us-central1"),
    ({"zones": ("us-central1-a",)}, "--zones has 1; give at least 2, so that one zone can fail"),
    ({"zones": ("us-central1-a", "us-central1-b", "us-central1-a")}, "--zones has one zone twice"),
    ({"machine_type": "e2-medium"}, "use a predefined type with at least 2 cores"),
    ({"machine_type": "n1-standard-1"}, "use a predefined type with at least 2 cores"),
    (
        {"machine_type": "n4-standard-4"},
        "does not support persistent disks; use a type such as e2-standard-2",
    ),
    ({"machine_type": "c4a-standard-4"}, "which does not support persistent disks"),
    ({"nodes_per_zone": 0}, "--nodes-per-zone is 0; with 3 zones use 1 to 100"),
    ({"own_kubectl": Path("/nowhere")}, "--kubectl is '/nowhere'; give the path of a kubectl"),
]


@pytest.mark.parametrize(("given", "message"), WRONG)
def test_invalid_options_are_rejected_with_a_one_line_error(given: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)) as refusal:
        made(**given)
    assert "\n" not in str(refusal.value)


def test_at_least_one_node_per_instance_is_required() -> None:
    three = tuple(f"us-central1-{letter}" for letter in "abc")
    assert made(zones=three, nodes_per_zone=1)
    with pytest.raises(ValueError, match="with 2 zones use 2"):
        made(zones=three[:2], nodes_per_zone=1)


def test_names_follow_from_project_region_and_name() -> None:
    assert SETTINGS.context == "gke_my-shop-1234_us-central1_kube-flask"
    assert SETTINGS.registry == "us-central1-docker.pkg.dev/my-shop-1234/kube-flask"
    assert SETTINGS.node_account == "kube-flask-nodes@my-shop-1234.iam.gserviceaccount.com"
    assert SETTINGS.kubectl[1:] == (f"--kubeconfig={SETTINGS.kubeconfig}", f"--context={SETTINGS.context}")
    assert made(name="other").command_line("down") == (
        "kube-flask down --on gke --project my-shop-1234 --region us-central1 --name other"
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["up", "--project", "p"], "--project requires --on gke"),
        (["down", "--delete-disks"], "--delete-disks requires --on gke"),
        (["up", "--on", "gke", "--project", "p", "--set", "timing=safe"], "work only with --on kind"),
        (["up", "--on", "gke"], "--project is ''; use the project ID"),
        (["images", "--tags", "content"], "--tags content needs --registry"),
    ],
)
def test_invalid_option_combinations_are_rejected_with_a_one_line_error(
    words: list[str],
    message: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert main(words) == 1
    assert message in capsys.readouterr().err.splitlines()[-1]
    assert not list(tmp_path.glob("kube-flask/gke/*"))
