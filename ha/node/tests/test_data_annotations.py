"""The pod's annotations follow its data, with one request for each change."""

import json
from types import SimpleNamespace

from ha.net.kubernetes import ApiError
from ha.node import data_annotations
from ha.node.data_annotations import DATA_SITE, DATA_VERSION, DataAnnotations
from ha.site.record import FILE, Role, SiteRecord


class Pod:
    def __init__(self, volume):
        self.me = SimpleNamespace(name="postgres-0", has_complete_data=True, major=17, site={})
        self.requests, self.error = [], None
        self.update = DataAnnotations(lambda: self.me, volume, self).update

    def annotate(self, name, annotations):
        self.requests.append((annotations[DATA_VERSION], annotations[DATA_SITE]))
        if self.error:
            raise self.error


def test_the_version_follows_an_upgrade_and_the_restore_that_undoes_it(tmp_path):
    pod = Pod(tmp_path)
    for pod.me.has_complete_data, pod.me.major in (
        (False, 18),
        (True, 17),
        (True, 17),
        (True, 18),
        (False, 18),
        (True, 17),
    ):
        pod.update()
    assert pod.requests == [("17", None), ("18", None), ("17", None)]


def test_the_site_is_reported_with_and_without_its_setting(tmp_path):
    record = SiteRecord("west", Role.ACTIVE).to_json()
    with_setting, without = Pod(tmp_path), Pod(tmp_path)
    with_setting.me.site = record
    with_setting.update()
    (tmp_path / FILE).write_text(json.dumps(record))
    without.update()
    assert with_setting.requests == without.requests == [("17", "west")]


def test_a_refusal_is_retried_later(tmp_path, monkeypatch):
    pod, clock = Pod(tmp_path), SimpleNamespace(monotonic=lambda: 1.0)
    monkeypatch.setattr(data_annotations, "time", clock)
    pod.error = ApiError("forbidden", answered=True)
    pod.update()
    pod.update()
    assert len(pod.requests) == 1
    clock.monotonic = lambda: 1.0 + data_annotations.RETRY_S
    pod.update()
    assert len(pod.requests) == 2
