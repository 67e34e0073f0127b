"""Sends the same random statements to the replicas and to plain SQLite. All results must be
equal.
"""

import random
import sqlite3

import libsql
from clients import Database, execute

STATEMENTS = 3_000


def statement(rng):
    column, number, text = rng.choice("ab"), rng.randint(-5, 50), rng.choice(["x", "Yy", "zz''z", ""])
    condition = rng.choice([f"{column} < {number}", f"c = '{text}'", f"id % 7 = {number % 7}", "a IS NULL"])
    return rng.choice(
        [f"INSERT INTO t (a, b, c) VALUES ({number}, {number} * 1.5, '{text}')"] * 4
        + [f"INSERT INTO t (a) VALUES ({number}) RETURNING id, a, b"]
        + [f"INSERT INTO u (k, v) VALUES ({number}, {rng.randint(0, 9)}) ON CONFLICT (k) DO UPDATE SET v = excluded.v"] * 2
        + [f"UPDATE t SET a = a + 1, c = c || 'q' WHERE {condition}", f"UPDATE u SET k = k + 100 WHERE k = {number}"]
        + [f"DELETE FROM t WHERE {condition} AND id % 3 = 0", f"DELETE FROM u WHERE v = {number}"]
        + [f"SELECT * FROM t WHERE {condition} ORDER BY id", "SELECT count(*), sum(a), max(b), min(c) FROM t"] * 2
        + ["SELECT c, count(*) AS n FROM t GROUP BY c ORDER BY c", "SELECT t.id, u.v FROM t JOIN u ON u.k = t.a ORDER BY 1, 2"]
        + [f"INSERT INTO u (k) VALUES ({number})", "SELECT * FROM log" if rng.random() < 0.9 else "DELETE FROM t"]
    )


def run(connection, sql):
    """Returns the rows, or a description of the error."""
    try:
        rows = [tuple(row) for row in connection.execute(sql).fetchall() or []]
        connection.commit()
        return rows
    except (sqlite3.Error, ValueError) as error:
        connection.rollback()
        return "constraint" if "constraint failed" in str(error) else str(error)


def main():
    with Database(11560) as cluster:
        execute(cluster.url, "SELECT 1")
        replicas = [libsql.connect(f"http://127.0.0.1:{port}", auth_token="") for port in cluster.ports()]
        plain = sqlite3.connect(":memory:")
        rng = random.Random(1)
        for sql in [
            "CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER, b REAL, c TEXT)",
            "CREATE TABLE u (k INTEGER UNIQUE, v INTEGER)",
            "CREATE TABLE log (k INTEGER, n INTEGER)",
            "CREATE TRIGGER logged AFTER DELETE ON u BEGIN INSERT INTO log VALUES (old.k, (SELECT count(*) FROM t)); END",
        ]:
            assert run(plain, sql) == run(replicas[0], sql) == []
        for number in range(STATEMENTS):
            sql = statement(rng)
            theirs, ours = run(plain, sql), run(rng.choice(replicas), sql)
            assert ours == theirs, f"statement {number}: {sql}\nSQLite: {theirs}\nours: {ours}"
        print(f"{STATEMENTS} statements returned the same results as SQLite")


main()
