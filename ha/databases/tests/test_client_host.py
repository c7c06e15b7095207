"""The roles' Secrets name a host only if a client that verifies the certificate can connect to it."""

from __future__ import annotations

import pytest

from ha.base.settings import Secrets
from ha.databases.client_host import SETTLED_S, choose
from ha.databases.declared import Hosts, Role
from ha.databases.role_secrets import RoleSecrets
from ha.databases.tests.test_role_secrets import Server
from ha.net.kubernetes import ApiError

NEW, OLD = "pgpool-rw.shop.svc.cluster.local", "pgpool.shop.svc.cluster.local"


@pytest.mark.parametrize(
    ("current", "names", "age_s", "chosen"),
    [
        pytest.param(OLD, [OLD], SETTLED_S, OLD, id="the certificate lacks the name"),
        pytest.param(NEW, [OLD], 0, OLD, id="the certificate has lost the name"),
        pytest.param(OLD, [OLD, NEW], SETTLED_S - 1, OLD, id="other pods may still present the previous one"),
        pytest.param(OLD, [OLD, NEW], SETTLED_S, NEW, id="all pods present it"),
        pytest.param(NEW, [OLD, NEW], 0, NEW, id="a new installation or a new primary"),
        pytest.param(OLD, [OLD, "*.SHOP.svc.cluster.local"], SETTLED_S, NEW, id="a wildcard"),
        pytest.param(OLD, [OLD, "*.svc.cluster.local"], SETTLED_S, OLD, id="a wildcard is one label"),
        pytest.param(OLD, ["db.example.org"], SETTLED_S, NEW, id="neither name can be verified"),
        pytest.param(OLD, None, SETTLED_S, OLD, id="an unreadable certificate moves nothing forward"),
        pytest.param(NEW, None, SETTLED_S, NEW, id="an unreadable certificate moves nothing back"),
    ],
)
def test_the_host_follows_the_certificate(
    current: str, names: list[str] | None, age_s: float, chosen: str
) -> None:
    assert choose(Hosts(NEW, OLD), current, names, age_s) == chosen


def test_without_a_shared_certificate_nothing_waits() -> None:
    assert choose(Hosts(NEW), OLD, None, 0) == NEW


class Services(Server):
    def cluster_ip(self, service: str) -> str:
        if isinstance(found := self.addresses[service], ApiError):
            raise found
        return found


@pytest.mark.parametrize(
    ("actual", "added"),
    [
        ("10.96.0.54", "&hostaddr=10.96.0.54"),
        ("10.96.7.7", ""),
        (ApiError("deleted", answered=True, status=404), ""),
    ],
)
def test_libpq_gets_a_fixed_address_only_if_the_service_has_it(actual: str | ApiError, added: str) -> None:
    url = f"postgresql://shop:x@{NEW}:5432/shop"
    libpq = dict.fromkeys(("libpq-uri", "LIBPQ_URL"), f"{url}?connect_timeout=5")
    others = {"uri": url, "ro-libpq-uri": libpq["libpq-uri"].replace("-rw", "-ro")}
    api = Services(db_shop=({"password": b"x"}, True))
    api.addresses = {"pgpool-rw": actual}
    role = Role("db-shop", libpq | others, hosts=Hosts(NEW, addresses=((NEW, "10.96.0.54"),)))
    RoleSecrets(api, Secrets()).refresh({"shop": role}, update_keys=True)
    assert api.written["db-shop"] == others | {key: text + added for key, text in libpq.items()}
