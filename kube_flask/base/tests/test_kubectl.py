"""The kubectl wrapper, with shell scripts in place of kubectl."""

import os
import sys
from pathlib import Path

import pytest

from kube_flask.base.kubectl import Kubectl, KubectlError


def fake(script, **options):
    return Kubectl(("sh", "-c", script, "kubectl"), **options)


def failure(kubectl, *arguments, **options):
    with pytest.raises(KubectlError) as raised:
        kubectl.run(*arguments, **options)
    return raised.value


def test_connection_options_precede_the_arguments():
    kubectl = Kubectl(("/bin/kubectl",), kubeconfig=Path("/config"), context="c", namespace="n")
    expected = ["/bin/kubectl", "--kubeconfig=/config", "--context=c", "--namespace=n", "get", "pods"]
    assert kubectl.command("get", "pods") == expected
    assert Kubectl().command("version") == ["kubectl", "version"]


def test_get_parses_json_and_returns_none_for_empty_output():
    assert fake("""echo "[\\"$*\\"]" """).get("pod", "a") == ["get pod a --output=json"]
    assert fake("true").get("pod", "a", "--ignore-not-found") is None


def test_stdin_and_output_stay_out_of_the_log_and_the_error_message():
    log = []
    assert fake("cat", log=log.append).run("patch", stdin="hunter2") == "hunter2"
    error = failure(fake("cat; exit 1", log=log.append), "patch", stdin="hunter2")
    assert len(log) == 2
    assert "hunter2" not in f"{log} {error} {error!r}"


def test_output_is_logged_on_request():
    log = []
    fake("echo out; echo err >&2", log=log.append, log_output=True).run("get")
    assert log[1:] == ["out\nerr"]


def test_error_carries_stderr_and_its_last_meaningful_line():
    script = "printf 'warning\\nno such role\\ncommand terminated with exit code 3\\n' >&2; exit 3"
    error = failure(fake(script), "exec", "pod")
    assert (error.returncode, error.reason) == (3, "no such role")
    assert str(error) == f"kubectl exec pod: {error.stderr.strip()}"
    assert failure(fake("exit 4")).reason == "kubectl exited with code 4"


def test_timeout_and_missing_program_raise_the_same_error_type():
    slow = failure(fake("exec sleep 30"), timeout_s=0.05)
    assert (slow.returncode, slow.reason) == (None, "kubectl timed out after 0.05 s")
    missing = failure(Kubectl(("/no/such/kubectl",)))
    assert missing.returncode is None
    assert missing.reason.startswith("kubectl could not be started")


def test_try_run_returns_none_on_failure():
    assert fake("exit 1").try_run() is None
    assert fake("true").try_run() == ""


def test_invalid_utf8_in_the_output_is_escaped():
    assert fake("printf '\\377'").run("logs") == "\\xff"


@pytest.mark.parametrize("new_session", [False, True])
def test_new_session_detaches_kubectl_from_the_terminal(new_session):
    kubectl = Kubectl((sys.executable, "-c", "import os; print(os.getsid(0))"), new_session=new_session)
    assert (int(kubectl.run()) != os.getsid(0)) == new_session
