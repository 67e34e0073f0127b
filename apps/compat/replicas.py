"""Runs a three-replica cluster of an app through its `demo` subcommand."""

import atexit
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time

PROFILE = os.environ.get("PROFILE", "release")


def fail_at_the_end(failure):
    """Makes the test fail on an uncaught exception in a thread, which Python would only print."""
    threading.__excepthook__(failure)
    atexit.register(lambda: (sys.stdout.flush(), os._exit(1)))


threading.excepthook = fail_at_the_end


def until(condition, seconds=60):
    """Polls `condition` and returns its first truthy result. An unreachable or unready replica
    counts as false.
    """
    end = time.monotonic() + seconds
    while True:
        try:
            if found := condition():
                return found
        except OSError:
            pass
        assert time.monotonic() < end, "timed out"
        time.sleep(0.02)


def address(port, replica):
    """Returns a replica's ID and peer address in the format of `--members`."""
    return f"{replica}=127.0.0.1:{port + 1000 + replica}"


def admin_address(port, replica):
    return f"127.0.0.1:{port + 2000 + replica}"


def token_file(directory):
    """Returns the file with the cluster's admin token, which is created on first use."""
    path = pathlib.Path(directory, "admin-token")
    if not path.exists():
        path.write_text(os.urandom(16).hex())
    return str(path)


def serve(app, port, directory, replica, members, *options):
    """Starts one replica that serves clients on `port + replica` and exits with the test."""
    command = [f"target/{PROFILE}/little-raft-{app}", "serve", "--with-parent", "--id", str(replica)]
    command += ["--members", ",".join(address(port, member) for member in members)]
    command += ["--listen", f"127.0.0.1:{port + replica}", "--data-dir", f"{directory}/{replica}"]
    command += ["--listen-admin", admin_address(port, replica), "--admin-token-file", token_file(directory)]
    return subprocess.Popen([*command, *options], stdin=subprocess.PIPE)


def replace(app, port, directory, old, new):
    """Replaces a replica through replica 1, and returns the new process once it is a voter."""
    first, own = (address(port, replica).partition("=")[2] for replica in [1, new])

    def member(*arguments):
        target = ["--endpoints", admin_address(port, 1), "--admin-token-file", token_file(directory)]
        return subprocess.check_output([f"target/{PROFILE}/little-raft-{app}", "member", *arguments, *target], text=True)

    member("replace", str(old), address(port, new))
    process = serve(app, port, directory, new, [new], "--join", first, "--peer-address", own)
    deadline = time.monotonic() + 600
    while "learner" in member("list"):
        assert process.poll() is None, "the new replica has exited"
        assert time.monotonic() < deadline, "the new replica is still a learner"
        time.sleep(0.2)
    return process


class Cluster:
    """The `demo` subcommand of an app, which restarts each replica that is killed."""

    def __init__(self, app, port, under=()):
        """`under` is a wrapper command, such as `strace`."""
        self.port = port
        self.dir = tempfile.TemporaryDirectory(prefix=f"{app}-")
        command = [*under, f"target/{PROFILE}/little-raft-{app}", "demo", "--data-dir", self.dir.name, "--port", str(port)]
        self.errors = open(f"{self.dir.name}/errors", "w+")  # noqa: SIM115 (open while the cluster runs)
        self.program = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=self.errors, text=True)
        self.processes = {}
        self.kills = 0
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.program.stdout:
            if found := re.match(r"replica (\d) is listening on .* \(pid (\d+)\)", line):
                self.processes[int(found[1])] = int(found[2])
            elif found := re.match(r"replica (\d) exited", line):
                self.processes.pop(int(found[1]), None)

    def ports(self):
        return [self.port, self.port + 1, self.port + 2]

    def output(self):
        """Returns the standard error output of the replicas."""
        return pathlib.Path(self.errors.name).read_text()

    def kill(self, replica):
        """Kills a replica and waits until it has restarted. Its clients are disconnected."""
        process = self.processes[replica]
        subprocess.run(["kill", "-9", str(process)], check=True)
        self.kills += 1
        until(lambda: self.processes.get(replica) not in (None, process))

    def kill_all(self):
        """Kills all three replicas at once."""
        before = dict(self.processes)
        subprocess.run(["kill", "-9", *map(str, before.values())], check=True)
        self.kills += 3
        until(lambda: all(self.processes.get(replica) not in (None, before.get(replica)) for replica in [1, 2, 3]))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.program.send_signal(signal.SIGKILL)
        self.program.wait()
        # The replicas exit when their stdin closes. Their shared stdout closes when the last
        # replica exits.
        self.reader.join()
        self.errors.close()
        self.dir.cleanup()
