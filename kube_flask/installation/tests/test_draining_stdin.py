"""A program that exits early leaves no input unread, for which containerd would wait for ever."""

import subprocess

from kube_flask.installation.containers import DRAINING_STDIN


def test_the_output_closes_and_the_rest_of_the_input_is_discarded():
    program = "sh", "-c", 'read -r line; echo "$line"; echo refused >&2; exit 3'
    pipe = subprocess.PIPE
    with subprocess.Popen([*DRAINING_STDIN, *program], stdin=pipe, stdout=pipe, stderr=pipe) as child:
        child.stdin.write(b"first\n")
        child.stdin.flush()
        assert (child.stdout.read(), child.stderr.read()) == (b"first\n", b"refused\n")
        # Without a reader, this raises BrokenPipeError.
        child.stdin.write(bytes(1 << 20))
    assert child.returncode == 3


def test_a_terminated_program_adds_no_message():
    done = subprocess.run(
        [*DRAINING_STDIN, "sh", "-c", "kill $$"], input=b"", capture_output=True, check=False
    )
    assert (done.returncode, done.stderr) == (143, b"")
