"""A minimal Flask and SQLAlchemy todo API, as a baseline: no retries, idempotency keys or reads from standbys.

It runs in the application's image with the same environment, and nothing here imports it.
"""

from __future__ import annotations

import os
from pathlib import Path

from flask import Flask, abort, jsonify, request
from flask.typing import ResponseReturnValue
from sqlalchemy import create_engine, make_url
from sqlalchemy.orm import Session

from app.models import Todo

PASSWORD = Path(os.environ["TODO_PASSWORD_FILE"]).read_text()
engine = create_engine(make_url(os.environ["TODO_DSN"]).set(password=PASSWORD), pool_size=6)
app = Flask(__name__)


@app.post("/api/todos")
def create() -> ResponseReturnValue:
    """Insert a todo."""
    with Session(engine, expire_on_commit=False) as session:
        todo = Todo(title=request.get_json()["title"], text="", done=False)
        session.add(todo)
        session.commit()
        return jsonify(todo.to_json()), 201


@app.get("/api/todos/<int:todo_id>")
def show(todo_id: int) -> ResponseReturnValue:
    """Return a todo."""
    with Session(engine) as session:
        return jsonify((session.get(Todo, todo_id) or abort(404)).to_json())


@app.get("/healthz")
def healthz() -> ResponseReturnValue:
    """Answer the pod's probes."""
    return "ok\n"
