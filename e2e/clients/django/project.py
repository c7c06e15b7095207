"""Django settings: DATABASES from the manual's example, plus the minimum that a project needs."""

import settings

DATABASES = settings.DATABASES
INSTALLED_APPS = ["orders"]
SECRET_KEY = "of a test"
USE_TZ = True
