"""A standby's side of `ha upgrade`: build the new version's data from the primary's catalogs and hard links."""

from __future__ import annotations

import logging
from contextlib import closing
from dataclasses import replace
from functools import partial

from ha.base.process import CommandFailed
from ha.failover.instance import Instance
from ha.failover.rejoin import Plan
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.replication import connect_to
from ha.quorum.follow_or_elect import why_not_follow
from ha.quorum.timeline import RejoinMethod
from ha.upgrade.catalog_archive import CannotLink, CatalogArchive
from ha.upgrade.work_folder import WorkFolder

__all__ = ["link_or_clone"]

log = logging.getLogger("ha.node")


def link_or_clone(instance: Instance, plan: Plan) -> None:
    """Upgrade the data to the primary's major version with hard links, or clone the primary if that is not possible."""
    if not _link(instance, plan):
        instance.resync.run(replace(plan, way=RejoinMethod.CLONE))


def _link(instance: Instance, plan: Plan) -> bool:
    settings, work = instance.settings, WorkFolder(instance.volume, instance.control.beat)
    archive = CatalogArchive(work)
    instance.control.sampler.idle("starting", f"link from {plan.primary}")
    try:
        with closing(connect_to(settings, settings.member(plan.primary))) as session:
            archive.fetch(session)
        archive.link(plan.system_id)
        with instance.voter.locked():
            if why := why_not_follow(instance.voter.record, plan.epoch):
                raise Abandoned(why)
            log.info("decision link: the data now has the major version of %s", plan.primary)
            work.swap(between=partial(settings.failpoints.hold, "hold-in-upgrade", work.beat))
            instance.resync.record(plan)
    except (CannotLink, CommandFailed, OSError) as error:
        log.warning("decision clone: the upgrade with hard links failed: %s", error)
        work.recover()
        return False
    except BaseException:
        work.recover()
        raise
    # Clients wait for this standby, so the old data is removed only once it streams.
    return True
