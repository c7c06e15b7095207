"""The TypedDicts of the settings: `SettingsDict`, and one for each group, such as `PostgresDict`."""

from kube_flask.synth.settings.typed_dicts import *  # noqa: F403
