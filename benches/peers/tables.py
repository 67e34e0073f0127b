"""Prints measurements as Markdown tables."""

from statistics import median


def spread(values, digits=0):
    if not values:
        return "-"
    return f"{median(values):,.{digits}f} ({min(values):,.{digits}f}-{max(values):,.{digits}f})"


def ratios(numerators, denominators):
    return spread([ours / other for ours, other in zip(numerators, denominators) if other > 0], 2)


def print_row(*cells):
    print("|", " | ".join(cells), "|", flush=True)


def print_header(*cells):
    print()
    print_row(*cells)
    print("|---" * len(cells) + "|")
