"""Example: one database per customer, with SQLAlchemy. Usage: customers.py HOST:PORT
OPERATOR_TOKEN
"""

import json
import secrets
import sys
import urllib.request

from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

SERVER, OPERATOR_TOKEN = sys.argv[1:]


class Base(DeclarativeBase):
    pass


class Note(Base):
    __tablename__ = "notes"
    id: Mapped[int] = mapped_column(primary_key=True)
    text: Mapped[str]


def manage(path, **settings):
    headers = {"Authorization": f"Bearer {OPERATOR_TOKEN}"}
    urllib.request.urlopen(urllib.request.Request(f"http://{SERVER}/v1/namespaces/{path}", json.dumps(settings).encode(), headers))


def connect(name, token):
    return create_engine(f"sqlite+libsql://{SERVER}/dev/{name}/?secure=false", connect_args={"auth_token": token})


def sign_up(name):
    """Creates an empty database for a new customer, with its own token and size limit."""
    token = secrets.token_urlsafe()
    manage(f"{name}/create", token=token, max_db_size="100 MB")
    engine = connect(name, token)
    Base.metadata.create_all(engine)
    return engine


def add(engine, text):
    with Session(engine) as session, session.begin():
        session.add(Note(text=text))


def texts(engine):
    with Session(engine) as session:
        return session.scalars(select(Note.text)).all()


def main():
    carol, dan = sign_up("carol"), sign_up("dan")
    add(carol, "of Carol")
    add(dan, "of Dan")

    # A fork lets you experiment on a copy of a customer's real data.
    manage("carol/fork/trial")
    trial = connect("trial", OPERATOR_TOKEN)
    add(trial, "only a trial")
    assert [texts(engine) for engine in [carol, dan, trial]] == [["of Carol"], ["of Dan"], ["of Carol", "only a trial"]]
    print("SQLAlchemy: each customer has a separate database")


main()
