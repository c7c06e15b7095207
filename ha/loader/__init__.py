"""Load users' schemas and rows without lending their code any role's rights. Moves and partial restores use this.

A load evaluates checks, generated columns, index expressions and partition keys. So a temporary login does it, which
has no memberships, is rejected over TCP, and expires. It owns every object until it is locked out. Only then does the
superuser set owners and privileges, with statements that evaluate nothing.

`home` and `inside` are a superuser's sessions, in any database and in the one that is loaded:

    wanted = read_ownership(source)                       # ownership.py
    loader = Loader(socket_folder, port, "kube_flask.loader.move")
    loader.create(home, lifetime_s)                       # login.py
    prepare_database(inside, loader, schemas, extensions) # empty_database.py
    keep_search_path_in(archive)                          # archive.py
    ...  # Run loader.restore_command() and COPY over loader.dsn(), with loader.password, as often as needed.
    loader.lock_out(home)
    remove_guard(inside, loader)
    apply_ownership(inside, wanted, roles, heir)
    fill_views(inside, filled_views(source))              # materialized_views.py
    loader.release(inside, heir)
    loader.drop(home)

After a failure, call `lock_out`, drop the database or call `release` without an heir, and call `drop`. These three do
nothing if the role does not exist. The caller opens the sessions and runs the programs, so that it can interrupt them.

The loader owns the whole copy, so a function that the load evaluates can read and change all rows of the copy. Compare
the rows afterwards.

`kube-flask load` has no source to compare with, and every object goes to the database's owner. So its temporary login
acts as that owner (role_login.py), and runs the dump in one transaction (dump_load.py).
"""
