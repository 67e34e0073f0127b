"""Draws the results of `compare` as a bar chart."""

COLORS = ["#d1500f", "#5b6b7c", "#a9b4c0"]
LEFT, TOP, BAR_WIDTH, BAR_HEIGHT = 250, 56, 420, 12


def draw(libraries, rows):
    """Returns an SVG image. `rows` maps each case to one throughput per library."""
    row_height = BAR_HEIGHT * (len(libraries) + 1)
    parts = [text(LEFT, 20, "Writes per second, with fsync. Each case has its own scale.")]
    for column, (name, color) in enumerate(zip(libraries, COLORS)):
        parts += bar(LEFT + 130 * column, 30, BAR_HEIGHT, color, name)
    for row, (name, values) in enumerate(rows.items()):
        top = TOP + row * row_height
        parts.append(text(10, top + row_height // 2 - 2, name))
        for line, (value, color) in enumerate(zip(values, COLORS)):
            parts += bar(LEFT, top + line * BAR_HEIGHT, round(BAR_WIDTH * value / max(1, *values)), color, f"{value:,.0f}")
    size = f'width="{LEFT + BAR_WIDTH + 80}" height="{TOP + len(rows) * row_height}"'
    header = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([header, f'<rect {size} fill="white"/>', *parts, "</svg>\n"])


def bar(x, y, width, color, label):
    rectangle = f'<rect x="{x}" y="{y}" width="{width}" height="{BAR_HEIGHT - 1}" fill="{color}"/>'
    return [rectangle, text(x + width + 5, y + BAR_HEIGHT - 2, label)]


def text(x, y, content):
    return f'<text x="{x}" y="{y}">{content}</text>'
