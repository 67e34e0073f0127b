#!/usr/bin/env python3
"""Builds programs with earlier commits. As a script, builds the former server and prints its path."""

import os
import re
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FORMER = (ROOT / ".ci/former-version").read_text().strip()
PACKAGE = "testing/upgrade"
ENVIRONMENT = {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), **os.environ}


def cargo_build(workspace: Path, target: Path, *arguments: str) -> Path:
    """Builds in the common build directory, and returns the directory of the binaries."""
    subprocess.run(["cargo", "build", "--target-dir", target, *arguments], cwd=workspace, env=ENVIRONMENT, check=True)
    return target / "debug"


def write_if_changed(path: Path, text: str) -> None:
    """Preserves the modification time of an unchanged file, so that Cargo does not rebuild it."""
    if not path.exists() or path.read_text() != text:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def extract(commit: str, directory: Path, *paths: str) -> None:
    """Extracts files of a commit, with the current time as their modification time."""
    subprocess.run([ROOT / ".ci/fetch-commit", commit], check=True)
    directory.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
    subprocess.run(["tar", "-xm", "-C", directory], input=archive, check=True)


def with_version_suffix(manifest: str, suffix: str) -> str:
    """Gives the crates of a workspace a distinct version, which still matches `=0.4.0`.

    All workspaces share a build directory, so that third-party crates are built only once. With
    the same version, Cargo would mistake the artifacts of one copy of our crates for another's.
    """
    return re.sub(r'(?m)^(version = "[^"]*)', rf"\1+{suffix}", manifest, count=1)


def export(commit: str) -> Path:
    """Returns a directory with the source of a commit."""
    source = ROOT / "target/former" / commit
    if not source.exists():
        partial = source.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        extract(commit, partial)
        for manifest in [partial / "Cargo.toml", server_workspace(partial) / "Cargo.toml"]:
            manifest.write_text(with_version_suffix(manifest.read_text(), commit))
        partial.rename(source)
    return source


def server_workspace(source: Path) -> Path:
    return source / "apps" if (source / "apps").exists() else source / "server"


def build_server(commit: str) -> Path:
    source = export(commit)
    binaries = cargo_build(server_workspace(source), source / "target", "-p", "littleraft-server", "--bin", "little-raft")
    server = binaries / "little-raft"
    version = subprocess.check_output([server, "--version"], text=True)
    assert commit in version, f"{server} was not built from {commit}; remove {source}"
    return server


def build_package(commit: str, arguments: list[str], shared_files: dict[str, str] | None = None) -> Path:
    """Builds this package with the library of a commit, and returns the directory of the binaries.

    `shared_files` has the paths and the contents of files outside this package that the binaries include.
    """
    source = export(commit)
    for path in (ROOT / PACKAGE / "src").rglob("*.rs"):
        write_if_changed(source / path.relative_to(ROOT), path.read_text())
    for name, text in (shared_files or {}).items():
        write_if_changed(source / name, text)
    manifest = (ROOT / PACKAGE / "Cargo.toml").read_text()
    for line, dependency in re.findall(r'(?m)^(.* path = "../../(.*?)".*\n)', manifest):
        if not (source / dependency).exists():
            manifest = manifest.replace(line, "")
    write_if_changed(source / PACKAGE / "Cargo.toml", manifest)
    workspace = (source / "Cargo.toml").read_text()
    if PACKAGE not in workspace:
        (source / "Cargo.toml").write_text(workspace.replace("members = [", f'members = ["{PACKAGE}",', 1))
    return cargo_build(source, source / "target", "-p", "littleraft-upgrade", *arguments)


if __name__ == "__main__":
    print(build_server(FORMER))
