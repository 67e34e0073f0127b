"""Helpers for sending requests on many connections concurrently."""

import socket

from replicas import until


def connect(port):
    """Retries until the replica accepts the connection."""
    client = until(lambda: socket.create_connection(("127.0.0.1", port)))
    return client, client.makefile("rb")


def send_all(clients, requests):
    """Sends one request per client before reading any response. `requests` is a list, or a
    single request for all clients. Returns the words of each response.
    """
    if isinstance(requests, bytes):
        requests = [requests] * len(clients)
    for (client, _), request in zip(clients, requests):
        client.sendall(request)
    return [responses.readline().split() for _, responses in clients]
