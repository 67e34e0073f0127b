"""Formats the results of two systems that were benchmarked alternately."""

import statistics


def spread(values, form):
    """Formats the median, the minimum and the maximum."""
    return f"{statistics.median(values):{form}} ({min(values):{form}}-{max(values):{form}})"


def show(what, ours, theirs, rounds):
    """Prints the results of both systems and their ratio. Each round is a pair of results."""
    sides = [spread([pair[side] for pair in rounds], ",.0f") for side in [0, 1]]
    ratio = spread([one / other for one, other in rounds], ".2f")
    print(f"{what}: {ours} {sides[0]}, {theirs} {sides[1]}, ratio {ratio}", flush=True)
