"""The application trusts an intermediate CA without its root, and follows a changed CA file."""

import ssl
import tempfile

import pytest

from app.tls import anchors_file
from ha.net import certificate_reload, x509
from ha.tests.certificates import DAY, NOW, intermediate, mount


def test_only_the_current_intermediate_ca_is_trusted(tmp_path, monkeypatch):
    def connect():
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.load_verify_locations(anchors_file(str(tmp_path / "ca.crt")))
        certificate_reload._handshake(certificate_reload._server_context(tmp_path), client, ["db"])

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    issuer = intermediate("issuer")
    mount(tmp_path, leaf := x509.leaf(["db"], NOW, DAY, issuer), issuer)
    connect()
    mount(tmp_path, leaf, intermediate("sibling"))
    with pytest.raises(ssl.SSLCertVerificationError):
        connect()


def test_libpq_gets_a_name_that_is_no_file_unchanged():
    assert anchors_file("system") == "system"
