"""Runs the quick start of `jobs` and the JavaScript samples of `sql` as their READMEs show them.
Only the ports differ. `jobs/compat/collect.py` runs the remaining sample.
"""

import pathlib
import subprocess
import sys

import greenstalk

from replicas import Cluster, until

sys.path.append("sql/compat")
from clients import Connection

JOBS_PORT, SQL_PORT = 11480, 11490


def samples(app, language):
    blocks = pathlib.Path(app, "README.md").read_text().split("```")[1::2]
    return [block.removeprefix(language) for block in blocks if block.startswith(f"{language}\n")]


def run(*command):
    # Node.js resolves an `import` relative to the working directory.
    return subprocess.check_output(command, cwd="compat", text=True, timeout=60)


def jobs_is_ready():
    try:
        with greenstalk.Client(("127.0.0.1", JOBS_PORT)) as client:
            return client.stats()
    except greenstalk.InternalError:
        return False


def check_jobs():
    quick_start, _collect = samples("jobs", "python")
    with Cluster("jobs", JOBS_PORT):
        until(jobs_is_ready)
        output = run(sys.executable, "-c", quick_start.replace("11300", str(JOBS_PORT)))
        assert output == "write the report\n", output


def check_sql():
    script = "".join(samples("sql", "js")).replace(":8080", f":{SQL_PORT}")
    # The README leaves the client of the tenant unused.
    script += 'await ada.execute("CREATE TABLE tenant (id)");'
    with Cluster("sql", SQL_PORT):
        until(lambda: Connection(SQL_PORT).execute("default", "SELECT 1"))
        connection = Connection(SQL_PORT)
        connection.manage("ada/create")
        connection.execute(
            "default",
            "CREATE TABLE done (id TEXT PRIMARY KEY)",
            "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER)",
            "INSERT INTO accounts VALUES (1, 100), (2, 0)",
        )
        output = run("node", "--input-type=module", "--eval", script)
        assert "hello" in output, output
        connection = Connection(SQL_PORT)
        assert connection.execute("default", "SELECT balance FROM accounts") == [[["50"], ["50"]]]
        assert connection.execute("ada", "SELECT name FROM sqlite_schema") == [[["tenant"]]]


check_jobs()
check_sql()
print("the samples in the READMEs work")
