from pathlib import Path
from typing import Any

import pytest
import yaml

from app.settings import Settings

ROOT = Path(__file__).parents[3]
SERVICES: dict[str, Any] = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]
PASSWORD = "/var/lib/kube-flask"


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_is_a_target_of_the_dockerfile_and_locked_down(name: str) -> None:
    service = SERVICES[name]
    stages = [line.split()[-1] for line in (ROOT / "Dockerfile").read_text().splitlines() if " AS " in line]
    assert service["build"] == {"context": ".", "target": service["build"]["target"]}
    assert service["build"]["target"] in stages
    assert service["read_only"]
    assert service["cap_drop"] == ["ALL"]
    assert "user" not in service
    assert "privileged" not in service


def test_services_restart_after_a_reboot() -> None:
    # The policy "on-failure" would not restart the services when the Docker daemon restarts.
    assert {service["restart"] for service in SERVICES.values()} == {"unless-stopped"}


def test_only_the_application_is_published_and_only_on_loopback() -> None:
    ports = {name: service.get("ports", []) for name, service in SERVICES.items()}
    assert ports == {"postgres": [], "todo": ["127.0.0.1:${KUBE_FLASK_PORT:-8000}:8000"]}


def test_the_application_environment_is_valid_and_contains_no_password(tmp_path: Path) -> None:
    environment = dict(SERVICES["todo"]["environment"])
    (file := tmp_path / "password").write_text("p\n")
    assert environment["TODO_PASSWORD_FILE"] == f"{PASSWORD}/todo-password"
    url = Settings.from_env(environment | {"TODO_PASSWORD_FILE": str(file)}).url
    assert (url.host, url.username, url.database, url.password) == ("postgres", "todo", "todo", "p")
    assert SERVICES["todo"]["depends_on"] == {"postgres": {"condition": "service_healthy"}}
    assert "environment" not in SERVICES["postgres"]


def test_only_the_database_may_write_the_password() -> None:
    [mounted] = SERVICES["todo"]["volumes"]
    assert mounted["read_only"]
    assert mounted["target"] == PASSWORD
    assert f"{mounted['source']}:{PASSWORD}" in SERVICES["postgres"]["volumes"]


def test_dockerignore_allows_exactly_the_paths_that_the_images_copy() -> None:
    allowed = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    copied = [
        line.split()[1].split("/")[0]
        for line in (ROOT / "Dockerfile").read_text().splitlines()
        if line.startswith("COPY ") and "--from" not in line
    ]
    assert set(copied) == allowed
