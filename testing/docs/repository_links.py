"""An mdBook preprocessor for links that point outside `docs/`.

Such links work when browsing the repository, but their targets are not part of the book. They are
redirected to the `repository` in `Cargo.toml`, or shown as a path if that is empty.

Links to a local playground are redirected to the copy that is published with the book.
"""

import json
import posixpath
import re
import sys
import tomllib
from pathlib import Path

RELATIVE_LINK = re.compile(r"\[([^\[\]]*)\]\((\.\./[^)#]*)(#[^)]*)?\)")
LOCAL_PLAYGROUND = "http://localhost:8740/"


def rewrite(chapter, repository):
    def replace(link):
        text, target, anchor = link.groups("")
        directory = posixpath.dirname(chapter["path"])
        path = posixpath.normpath(posixpath.join("docs", directory, target))
        if path.startswith("docs/"):
            return link[0]
        if repository:
            return f"[{text}]({repository}/blob/HEAD/{path}{anchor})"
        return f"`{path}`" if text.strip("`") == path else f"{text} (`{path}`)"

    content = RELATIVE_LINK.sub(replace, chapter["content"])
    playground = "../" * chapter["path"].count("/") + "playground/index.html"
    chapter["content"] = content.replace(f"]({LOCAL_PLAYGROUND}", f"]({playground}")


def chapters(items):
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


# mdBook first runs the preprocessor with `supports RENDERER`. Exit status 0 means that the renderer
# is supported.
if sys.argv[1:2] != ["supports"]:
    _, book = json.load(sys.stdin)
    manifest = tomllib.loads((Path(__file__).parents[2] / "Cargo.toml").read_text())
    for chapter in chapters(book["items"]):
        if chapter["path"]:
            rewrite(chapter, manifest["workspace"]["package"]["repository"])
    json.dump(book, sys.stdout)
