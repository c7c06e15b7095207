"""`python -m ha.issuer`: the entry point of the Job `certificates`, whose manifests name this module."""

import sys

from ha.commands.renew_certificate import main

if __name__ == "__main__":
    main(sys.argv[1:])
