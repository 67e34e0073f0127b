"""Draws the results of `compare` as a bar chart."""

COLORS = ["#d1500f", "#1f4e79", "#4f8fc0", "#9cc3e6", "#5b6b7c", "#a9b4c0"]
LEFT, TOP, BAR_WIDTH, BAR_HEIGHT = 250, 72, 420, 12


def draw(libraries, rows):
    """Returns an SVG image. `rows` maps each case to one throughput per library, or `None`."""
    parts = [text(LEFT, 20, "Writes per second, with fsync. Each case has its own scale.")]
    for column, (name, color) in enumerate(zip(libraries, COLORS)):
        parts += bar(LEFT + 160 * (column % 3), 30 + 16 * (column // 3), BAR_HEIGHT, color, name)
    top = TOP
    for name, values in rows.items():
        bars = [(value, color) for value, color in zip(values, COLORS) if value is not None]
        scale = BAR_WIDTH / max(1, *(value for value, _ in bars))
        parts.append(text(10, top + (len(bars) + 1) * BAR_HEIGHT // 2 - 2, name))
        for value, color in bars:
            parts += bar(LEFT, top, round(scale * value), color, f"{value:,.0f}")
            top += BAR_HEIGHT
        top += BAR_HEIGHT
    size = f'width="{LEFT + BAR_WIDTH + 80}" height="{top}"'
    header = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([header, f'<rect {size} fill="white"/>', *parts, "</svg>\n"])


def bar(x, y, width, color, label):
    rectangle = f'<rect x="{x}" y="{y}" width="{width}" height="{BAR_HEIGHT - 1}" fill="{color}"/>'
    return [rectangle, text(x + width + 5, y + BAR_HEIGHT - 2, label)]


def text(x, y, content):
    return f'<text x="{x}" y="{y}">{content}</text>'
