"""Simulated hosts, each in its own network namespace on an isolated bridge."""

import os
import signal
import subprocess


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


class Host:
    """A host with one address. Its processes are killed with it."""

    def __init__(self, name, address):
        self.name = name
        self.address = address
        self.namespace = f"host-{name}"
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", name, "netns", Network.NAMESPACE, "type", "veth",
            "peer", "name", "eth0", "netns", self.namespace)  # fmt: skip
        run("ip", "-n", Network.NAMESPACE, "link", "set", name, "master", "bridge", "up")
        run("ip", "-n", self.namespace, "address", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", self.namespace, "link", "set", "eth0", "up")
        run("ip", "-n", self.namespace, "link", "set", "lo", "up")

    def start(self, log, *command):
        """Starts a program on this host, and returns its process."""
        command = ["ip", "netns", "exec", self.namespace, *map(str, command)]
        with open(log, "ab") as output:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def disconnect(self):
        run("ip", "-n", Network.NAMESPACE, "link", "set", self.name, "down")

    def connect(self):
        run("ip", "-n", Network.NAMESPACE, "link", "set", self.name, "up")

    def fail(self):
        """Simulates a host failure. The link goes down first, so that peers do not see the
        connections close.
        """
        self.disconnect()
        while processes := run("ip", "netns", "pids", self.namespace).split():
            for process in processes:
                try:
                    os.kill(int(process), signal.SIGKILL)
                except ProcessLookupError:
                    pass


class Network:
    NAMESPACE = "network-of-hosts"

    def __init__(self, addresses):
        run("ip", "netns", "add", self.NAMESPACE)
        run("ip", "-n", self.NAMESPACE, "link", "add", "bridge", "type", "bridge")
        run("ip", "-n", self.NAMESPACE, "link", "set", "bridge", "up")
        self.hosts = [Host(name, address) for name, address in addresses.items()]

    def __enter__(self):
        return self.hosts

    def __exit__(self, *_):
        for host in self.hosts:
            host.fail()
            run("ip", "netns", "delete", host.namespace)
        run("ip", "netns", "delete", self.NAMESPACE)
