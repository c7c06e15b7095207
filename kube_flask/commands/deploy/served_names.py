"""Checks that the pooler pods present a certificate with `tls.names`. A new one takes minutes to reach them."""

import ipaddress
from collections.abc import Collection, Iterable

from kube_flask.base.kubectl import Kubectl
from kube_flask.installation.containers import own_container
from kube_flask.installation.installation import Installation
from kube_flask.installation.inventory import is_ready
from kube_flask.synth.settings.ports import POOLED_PORT, PORT

__all__ = ["lacking", "unserved"]

PROGRAM = """
import socket, ssl, struct, sys
from cryptography import x509

context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
for port in sys.argv[1:]:
    with socket.create_connection(("127.0.0.1", int(port)), 10) as plain:
        plain.sendall(struct.pack("!II", 8, 80877103))
        plain.recv(1)
        with context.wrap_socket(plain) as secured:
            certificate = x509.load_der_x509_certificate(secured.getpeercert(binary_form=True))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    print(*(name.value for name in names))
"""
"""Runs in a pooler pod, sends PostgreSQL's SSLRequest to each port, and prints a line with the certificate's names."""


def unserved(kubectl: Kubectl, installation: Installation, names: Collection[str]) -> str:
    """Describe a name that a pooler pod does not serve yet; empty if there is none. Raises KubectlError."""
    for pod in filter(is_ready, kubectl.get("pods", installation.selector("pgpool"))["items"]):
        name, program = pod["metadata"]["name"], ("python3", "-c", PROGRAM, str(PORT), str(POOLED_PORT))
        output = kubectl.try_run("exec", name, f"--container={own_container(pod)}", "--", *program)
        if not output:
            return f"{name} to present its certificate"
        if missing := lacking(names, output):
            return f"a certificate with {missing[0]} to reach {name}, which takes a few minutes"
    return ""


def lacking(names: Iterable[str], output: str) -> list[str]:
    """Return the names that a line of PROGRAM's output does not have."""
    served = [line.split() for line in output.splitlines()]
    return [name for name in names if not all(_canonical(name) in of_port for of_port in served)]


def _canonical(name: str) -> str:
    return str(ipaddress.ip_address(name)) if ":" in name else name
