"""The groups that `check-groups` creates, moves and deletes, and where each one must be."""

import itertools
import random
from collections import Counter
from typing import Any

COUNT = 12

Request = tuple[str | int, ...]


class Tenants:
    def __init__(self, first_id: int, hosts: tuple[int, ...], generator: random.Random) -> None:
        self.ids = itertools.count(first_id)
        self.hosts = hosts
        self.random = generator
        self.members: dict[int, list[int]] = {}
        self.clusters: dict[int, int] = {}
        # The hosts that accept each unfinished change, and its request.
        self.changes: dict[int, tuple[list[int], Request]] = {}
        self.counts: Counter[str | int] = Counter()

    def choose_changes(self) -> None:
        for group, members in list(self.members.items()):
            if self.random.random() < 0.25:
                self.changes[group] = (self.members.pop(group), ("delete", group))
            else:
                # There is one other host, so a second move returns to a former member.
                [target] = set(self.hosts) - set(members)
                source = members.pop(self.random.randrange(len(members)))
                self.changes[group] = (list(members), ("move", group, source, target))
                self.members[group] = sorted([*members, target])
        while len(self.members) < COUNT:
            group = next(self.ids)
            self.members[group] = sorted(self.random.sample(self.hosts, 3))
            self.changes[group] = (self.members[group], ("create", group, *self.members[group]))
        self.counts.update(request[0] for _, request in self.changes.values())

    def unfinished(self) -> list[tuple[list[int], Request]]:
        return list(self.changes.values())

    def compare(self, reports: dict[int, dict[str, Any]]) -> list[str]:
        """Returns the groups that are not exactly on their hosts, and finishes the other changes."""
        problems = []
        reported = {int(group) for report in reports.values() for group in report}
        for group in sorted(reported | set(self.members) | set(self.changes)):
            found = {host: report[str(group)] for host, report in reports.items() if str(group) in report}
            members = self.members.get(group, [])
            if sorted(found) == members and all(self.is_settled(group, replica) for replica in found.values()):
                self.changes.pop(group, None)
            else:
                problems.append(f"group {group} should be on {members}, but is {found}")
        return problems

    def is_settled(self, group: int, replica: dict[str, Any] | None) -> bool:
        if replica is None or replica["members"] != self.members[group]:
            return False
        return bool(self.clusters.setdefault(group, replica["cluster"]) == replica["cluster"])
