"""Entry point of `python -m chaos`."""

import sys

from kube_flask.chaos.cli import main

if __name__ == "__main__":
    sys.exit(main())
