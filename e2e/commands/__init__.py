"""Types every subcommand of `ha` and every command of the manual on a running installation.

| file | contents |
|---|---|
| `ha_forms.py` | each way to call `ha`, and what it must do |
| `printed.py` | finds the commands in the manual's pages |
| `classes.py` | the commands that other tests type, and those that no test can type |
| `judges.py` | the checks after each command |
| `ctrl_c.py` | interrupts a command at a chosen step |
| `user.py`, `terminal.py`, `installation.py` | type a command in a terminal, on a separate installation |

docs/tests/test_commands.py needs no cluster. It fails for a command that is missing here, and says where to add it.
With KEEP_INSTALLATION=1 in the environment, a run leaves its installation for the next one.
"""
