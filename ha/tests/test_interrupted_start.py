"""Ctrl-C before a subcommand of `ha` handles it, or in one that does not, gives one line and no traceback."""

import ha.__main__


def test_an_interrupt_ends_a_command_with_130(monkeypatch, capsys):
    def interrupted(args, settings):
        raise KeyboardInterrupt

    monkeypatch.setattr(ha.__main__, "log_to", lambda stream: None)
    monkeypatch.setattr(ha.__main__, "this_pod", lambda: None)
    monkeypatch.setattr(ha.__main__, "admit", lambda pod, args, typed: None)
    monkeypatch.setattr(ha.__main__, "_run", interrupted)
    assert ha.__main__.main(["switchover"]) == 130
    assert capsys.readouterr().err == "ha switchover: interrupted\n"
