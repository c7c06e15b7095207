"""The superuser of loads and faults exists only while a target is in use."""

from kube_flask.chaos.targets.superuser_role import NAME, admit, lock_out

STATE = f"SELECT rolsuper, rolcanlogin, rolpassword IS NOT NULL FROM pg_authid WHERE rolname = '{NAME}'"


def test_the_role_is_opened_again_after_a_lockout(postgres):
    for _ in range(2):
        admit([postgres.endpoint], postgres.login)
        assert postgres.query(STATE) == [(True, True, True)]
        lock_out([postgres.endpoint], postgres.login)
        assert postgres.query(STATE) == [(False, False, False)]
