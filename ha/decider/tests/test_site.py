"""The decider with the setting `site`. ha/site/tests has the table of that folder's own decisions."""

from dataclasses import replace

import pytest

from ha.base.settings import Site as SiteSettings
from ha.decider.loop import Decider
from ha.decider.requests import RestoreStep
from ha.decider.tests.test_requests import ask  # noqa: F401
from ha.decider.tests.test_standby import LEADER, ME, following  # noqa: F401
from ha.site.record import Role
from ha.site.site import Site
from ha.site.tests.test_decide import ACTIVE, DEPOSED, EAST


@pytest.fixture
def site(world):
    site = Site(world.instance, SiteSettings("east", "east"))
    site.load()
    site.is_checked = True
    world.decider = Decider(world.instance, site)
    return site


@pytest.mark.parametrize(("record", "admits"), [(ACTIVE, True), (DEPOSED, False)])
def test_a_deposed_site_admits_no_client(world, site, record, admits):
    site.save(record)
    world.instance.control.admission.reset({})
    world.observe(replace(ME, received=ME.lsn))
    world.hear("postgres-2", LEADER)
    world.tick()
    assert world.instance.control.admission.is_open is admits
    assert world.instance.control.is_barred() is not admits


@pytest.mark.parametrize(("role", "is_done"), [(Role.ACTIVE, True), (Role.STANDBY, False)])
def test_only_the_active_site_is_restored_in_place(site, ask, role, is_done):  # noqa: F811
    site.save(replace(ACTIVE, role=role, marker=EAST))
    assert ask(RestoreStep("release")).result().succeeded is is_done
