"""What the steps of `kube-flask restore` pass to each other, as JSON."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

__all__ = ["Manifest", "Outcome", "Refused", "Request"]


class Refused(Exception):
    """The table or database cannot be restored. The message says why, in one line."""


@dataclass(frozen=True)
class Request:
    """What to restore. Without `table` it is the whole database, and without `schema` the table is searched for.

    - run: identifies this run of the command.
    - new_name: the schema that receives the table, or the new database.
    - allow_publication: load a table even if a publication would send its rows to subscribers.
    """

    run: str
    database: str
    new_name: str
    schema: str = ""
    table: str = ""
    at: str = "latest"
    lineage: str = ""
    allow_publication: bool = False

    @property
    def role(self) -> str:
        """The temporary role. It owns all that an unfinished run has created. Users cannot declare such a name."""
        return f"kube_flask.restore.{self.run}"


@dataclass(frozen=True)
class Manifest:
    """What the primary needs besides the archive. The statements are generated from the catalog, with quoted names.

    - owner, size: the role that owned the table or database, and its bytes on disk.
    - contents: the entries of the archive to load, for `pg_restore --use-list`.
    - search_path: the schemas in which users' functions look for unqualified names.
    - ownership: the owners and privileges, from ha.loader.ownership.
    - definitions, rows: the digests that the copy must have, from `compare`.
    - left_out: what is not restored, for the user.
    - put_back: the statements that put the copy in the original's place. `caution` is a warning about them.

    For a database:

    - options: those of CREATE DATABASE.
    - schemas, extensions: its schemas, and its extensions with their schemas in the order of their creation.
    - views: the materialized views to fill.
    - settings: those of ALTER DATABASE SET and ALTER ROLE IN DATABASE SET, as role, name and value.
    - comment: its comment.

    For a table:

    - tables: the quoted new names of the table and its partitions.
    - origin: the quoted schema that it was in.
    - needs: the objects outside the copy that it depends on, as `pg_identify_object_as_address` names them.
    """

    owner: str
    size: int
    contents: list[str] = field(default_factory=list)
    search_path: list[str] = field(default_factory=list)
    ownership: list[Any] = field(default_factory=list)
    definitions: list[tuple[str, str]] = field(default_factory=list)
    rows: dict[str, str] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    put_back: list[str] = field(default_factory=list)
    caution: str = ""
    options: str = ""
    schemas: list[str] = field(default_factory=list)
    extensions: list[tuple[str, str]] = field(default_factory=list)
    views: list[str] = field(default_factory=list)
    settings: list[tuple[str, str, str]] = field(default_factory=list)
    comment: str = ""
    tables: list[str] = field(default_factory=list)
    origin: str = ""
    needs: list[tuple[str, list[str], list[str]]] = field(default_factory=list)


@dataclass(frozen=True)
class Outcome:
    """What a finished load tells the user: what the copy lacks, and in what else it differs from the backup."""

    left_out: list[str]
    differences: list[str]
