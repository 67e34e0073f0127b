#!/usr/bin/env python3
"""Checks that an image runs with only its own files: `unshare --net image.py IMAGE`. Requires root
and a static binary.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

TIMEOUT = 60
# The image has no PATH.
CHROOT = shutil.which("chroot")


def unpack(image, directory):
    """Unpacks the image, and returns its settings."""
    with tarfile.open(image) as archive:
        read = lambda name: archive.extractfile(name).read()
        (described,) = json.loads(read("manifest.json"))
        for layer in described["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(layer)) as files:
                # The default filter would drop the owners and the modes, which are under test.
                files.extractall(directory, numeric_owner=True, filter="fully_trusted")
        return json.loads(read(described["Config"]))["config"]


def start(root, settings):
    """Starts the image's default command."""
    Path(root, "etc/hosts").write_text("127.0.0.1 localhost\n")
    variables = dict(one.split("=", 1) for one in settings["Env"])
    command = [CHROOT, f"--userspec={settings['User']}", root, *settings["Entrypoint"]]
    return subprocess.Popen([*command, *settings["Cmd"]], env=variables)


def wait_for_port(process, port):
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        try:
            # This address is unreachable if the process listens on localhost only.
            return socket.create_connection(("127.0.0.2", port)).close()
        except ConnectionRefusedError:
            time.sleep(0.1)
    sys.exit(f"the image does not listen on port {port}")


def main(image):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    socket.setdefaulttimeout(TIMEOUT)
    with tempfile.TemporaryDirectory() as root:
        os.chmod(root, 0o755)
        settings = unpack(image, root)
        process = start(root, settings)
        try:
            for port in settings["ExposedPorts"]:
                wait_for_port(process, int(port.removesuffix("/tcp")))
        finally:
            process.kill()
            process.wait()
    print(f"ok: {Path(image).name} listens on its ports")


if __name__ == "__main__":
    main(sys.argv[1])
