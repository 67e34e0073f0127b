"""Builds the binaries of the benchmarks."""

import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = ROOT / "target"


def build_rust(*names):
    """Returns the path of each binary."""
    binaries = [f"--bin={name}" for name in names]
    subprocess.run(["cargo", "build", "-q", "--release", *binaries, f"--target-dir={TARGET}"], cwd=HERE, check=True)
    return [TARGET / "release" / name for name in names]


def build_go():
    """Returns the path of the binary."""
    path = TARGET / "go-counter"
    subprocess.run(["env", "CGO_ENABLED=0", "go", "build", "-o", path], cwd=HERE / "go", check=True)
    return path
