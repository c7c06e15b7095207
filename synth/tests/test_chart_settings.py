"""A construct's settings mean what the same file means to `kube-flask synth`, in the chart's namespace."""

import pytest
import yaml

from kube_flask.synth.constructs.chart_settings import settings_for_chart
from kube_flask.synth.settings.load import UsageError, from_mapping


@pytest.fixture(params=["mapping", "Path", "str"])
def source(request, tmp_path):
    def of(values):
        file = tmp_path / "my.yaml"
        file.write_text(yaml.safe_dump(values))
        return {"mapping": values, "Path": file, "str": str(file)}[request.param]

    return of


@pytest.mark.parametrize(
    ("of_chart", "configured", "expected"),
    [
        (None, {}, "kube-flask"),
        (None, {"namespace": "shop"}, "shop"),
        ("shop", {}, "shop"),
        ("shop", {"namespace": "shop"}, "shop"),
    ],
)
def test_the_namespace_is_the_charts_if_it_has_one(source, of_chart, configured, expected):
    values = {"preset": "kind", "timing": {"profile": "fast"}}
    loaded = settings_for_chart(source(values | configured), of_chart)
    assert loaded == from_mapping(values | {"namespace": expected})


@pytest.mark.parametrize("configured", ["blog", "kube-flask"])
def test_another_namespace_than_the_charts_is_refused(source, configured):
    with pytest.raises(UsageError, match=f"namespace is '{configured}', but the chart's namespace is 'shop'"):
        settings_for_chart(source({"namespace": configured}), "shop")


def test_a_warning_is_printed_once(source, capsys):
    settings_for_chart(source({"timing": {"monitor_interval_s": 4}}), "shop")
    assert capsys.readouterr().err.count("timing.monitor_interval_s is 4") == 1


@pytest.mark.parametrize(
    ("given", "message"), [(["my.yaml"], "is a list; pass a mapping"), ("missing.yaml", "cannot be read")]
)
def test_an_unusable_source_is_refused(given, message):
    with pytest.raises(UsageError, match=message):
        settings_for_chart(given, "shop")
