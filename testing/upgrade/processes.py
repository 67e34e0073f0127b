"""Runs a cluster of processes that each print one line in response to each line of their input.

A program has the arguments `ID DIRECTORY PORT...`, and stops gracefully at the end of its input.
"""

import contextlib
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "server/system"))
from cluster import free_port, until

__all__ = ["Member", "cluster", "until"]

TIMEOUT = 60


class Member:
    """A process that keeps its directory and its port across restarts."""

    def __init__(self, number: int, directory: str, ports: list[str], program: Path) -> None:
        self.number, self.volume = str(number), Path(directory, str(number))
        self.arguments = [self.number, str(self.volume / "data"), *ports]
        # Serializes the requests of several threads.
        self.lock = threading.RLock()
        self.start(program)

    def start(self, program: Path) -> None:
        with self.lock:
            self.program, pipe = program, subprocess.PIPE
            self.process = subprocess.Popen([program, *self.arguments], text=True, stdin=pipe, stdout=pipe, stderr=pipe)

    def request(self, line: str) -> str:
        with self.lock:
            assert self.process.stdout
            with contextlib.suppress(BrokenPipeError):
                print(line, file=self.process.stdin, flush=True)
            response: str = self.process.stdout.readline().strip()
            assert response, f"member {self.number} has exited: {self.stop()}"
            return response

    def stop(self) -> str:
        """Stops the member, and returns its error, if any."""
        with self.lock:
            return self.process.communicate(timeout=TIMEOUT)[1]

    def restart(self, program: Path) -> None:
        self.stop()
        self.start(program)


@contextlib.contextmanager
def cluster[M: Member](kind: type[M], programs: Sequence[Path]) -> Iterator[list[M]]:
    """Starts a member of the class `kind` for each program, and finally kills them."""
    ports = [str(free_port()) for _ in programs]
    with tempfile.TemporaryDirectory() as directory:
        members = [kind(number, directory, ports, program) for number, program in enumerate(programs, 1)]
        try:
            yield members
        finally:
            for member in members:
                member.process.kill()
                member.process.wait()
