"""Replaces the generated parts of Markdown pages."""

import re
import textwrap


def wrapped(paragraph: str) -> str:
    indent = "  " * paragraph.startswith("- ")
    return textwrap.fill(paragraph, 100, subsequent_indent=indent, break_on_hyphens=False)


def replace(page: str, name: str, text: str) -> str:
    """Put `text` between the lines `<!-- begin NAME -->` and `<!-- end NAME -->`."""
    begin, end = f"<!-- begin {name} -->", f"<!-- end {name} -->"
    match = re.search(rf"{begin}\n(.*?)^{end}", page, re.DOTALL | re.MULTILINE)
    if not match:
        raise ValueError(f"the markers are missing; add the lines {begin} and {end}")
    lines = (line if line.startswith("|") else wrapped(line) for line in text.split("\n"))
    # Without the empty line, the marker would become a row of a table.
    return page[: match.start(1)] + "\n".join(lines) + "\n\n" + page[match.end(1) :]
