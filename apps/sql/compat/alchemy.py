"""Repeats the first steps of the SQLAlchemy tutorial until stdin closes and they have succeeded at
least once.
"""

import json
import sys
import threading
import time

from sqlalchemy import ForeignKey, String, create_engine, select, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

# The errors that a request may return while replicas are being killed. The last two entries are the
# client's messages for a lost connection and for a proxy error.
DOCUMENTED = ["SQLITE_BUSY", "STREAM_EXPIRED", "NO_LEADER", "LEADER_FAILED", "OUTCOME_UNKNOWN", "http error", "status="]


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "user_account"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(String(30))
    fullname: Mapped[str | None]
    addresses: Mapped[list["Address"]] = relationship(back_populates="user", cascade="all, delete-orphan")


class Address(Base):
    __tablename__ = "address"
    id: Mapped[int] = mapped_column(primary_key=True)
    email_address: Mapped[str]
    user_id: Mapped[int] = mapped_column(ForeignKey("user_account.id"))
    user: Mapped[User] = relationship(back_populates="addresses")


def first_steps(engine):
    with engine.begin() as connection:
        connection.execute(text("DROP TABLE IF EXISTS some_table"))
        connection.execute(text("CREATE TABLE some_table (x int, y int)"))
        connection.execute(text("INSERT INTO some_table (x, y) VALUES (:x, :y)"), [{"x": 1, "y": 1}, {"x": 2, "y": 4}])
    with engine.connect() as connection:
        assert connection.execute(text("SELECT x, y FROM some_table WHERE y > :y"), {"y": 2}).all() == [(2, 4)]
    Base.metadata.drop_all(engine)
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        spongebob = User(name="spongebob", fullname="Spongebob Squarepants", addresses=[Address(email_address="spongebob@sqlalchemy.org")])
        session.add_all([spongebob, User(name="patrick")])
        session.commit()
    with Session(engine) as session:
        user = session.scalars(select(User).join(User.addresses)).one()
        assert (user.name, [address.email_address for address in user.addresses]) == ("spongebob", ["spongebob@sqlalchemy.org"])
        session.delete(user)
        session.commit()
        assert session.scalars(select(User.name)).all() == ["patrick"]


def main():
    should_stop = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), should_stop.set()), daemon=True).start()
    engine = create_engine(f"sqlite+libsql://{sys.argv[1].removeprefix('http://')}/?secure=false")
    rounds = 0
    while True:
        try:
            first_steps(engine)
            rounds += 1
        except AssertionError:
            raise
        except Exception as error:
            if not any(text in str(error) for text in DOCUMENTED):
                raise
            engine.dispose()
            time.sleep(0.02)
        if should_stop.is_set() and rounds > 0:
            print(json.dumps({"rounds": rounds}))
            return


main()
