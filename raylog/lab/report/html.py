"""HTML building blocks and the style sheet for experiment reports. All text is escaped here.

Reports follow the browser's light or dark theme, and always use the light one when printed. Each report also embeds the
experiment's results as JSON, which ``read_report`` reads back.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from html import escape
from pathlib import Path
from typing import Any, Final

from raylog.lab.outcome import Outcome
from raylog.lab.report import chart
from raylog.model.errors import InvalidError

SHEET: Final = """
:root { color-scheme: light dark; --ink: #1c2126; --soft: #5b6670; --page: #ffffff; --card: #f6f7f9; --edge: #d8dde2;
  --good: #0f7038; --bad: #b3261e; --event: #8a5a00; --band: #c98a0022;
  --c0: #0b62a4; --c1: #c2410c; --c2: #15803d; --c3: #7e22ce; --c4: #8a6d00; --c5: #be123c; }
@media (prefers-color-scheme: dark) { :root { --ink: #e4e8ec; --soft: #a2adb8; --page: #14171a; --card: #1d2226;
  --edge: #39424a; --good: #5fd08d; --bad: #ff8a80; --event: #f0b94a; --band: #f0b94a22;
  --c0: #6cb6f5; --c1: #ff9a66; --c2: #6fdc94; --c3: #cd9bff; --c4: #e3c64a; --c5: #ff85a1; } }
* { box-sizing: border-box; }
body { margin: 0 auto; padding: 24px 20px 48px; max-width: 1180px; background: var(--page); color: var(--ink);
  font: 15px/1.5 system-ui, sans-serif; overflow-wrap: break-word; }
h1 { font-size: 26px; margin: 0; } h2 { font-size: 18px; margin: 32px 0 10px; } h3 { font-size: 14px; margin: 0 0 2px; }
p { margin: 6px 0; max-width: 75ch; } .soft { color: var(--soft); } .good { color: var(--good); }
.bad { color: var(--bad); }
.verdict { font-size: 17px; font-weight: 600; margin: 12px 0 0; max-width: none; }
.cards { display: grid; grid-template-columns: repeat(auto-fit, minmax(260px, 1fr)); gap: 14px; margin-top: 18px; }
.charts { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(100%, 500px), 1fr)); gap: 14px; }
section.card, figure { background: var(--card); border: 1px solid var(--edge); border-radius: 8px; padding: 12px 14px;
  margin: 0; min-width: 0; }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums; }
td, th { padding: 2px 0; text-align: left; font-weight: normal; vertical-align: top; }
td + td, th + th { text-align: right; padding-left: 12px; } thead th { color: var(--soft); }
.wide td + td { text-align: left; } .wide td:first-child { white-space: nowrap; }
svg { display: block; width: 100%; height: auto; }
svg text { font: 10.5px system-ui, sans-serif; fill: var(--soft); } svg text.label { fill: var(--event); }
.grid { stroke: var(--edge); stroke-width: 1; } .band { fill: var(--band); }
.event { stroke: var(--event); stroke-width: 1.2; stroke-dasharray: 3 3; }
polyline { fill: none; stroke-width: 1.8; stroke-linejoin: round; } .dashed { stroke-dasharray: 5 3; }
.c0 { stroke: var(--c0); } .c1 { stroke: var(--c1); } .c2 { stroke: var(--c2); }
.c3 { stroke: var(--c3); } .c4 { stroke: var(--c4); } .c5 { stroke: var(--c5); }
.thin { stroke-width: 1.1; } .ink { stroke: var(--ink); } .faint { stroke: var(--soft); } .limit { stroke: var(--bad); }
.area { fill-opacity: .45; } .a0 { fill: var(--c0); } .a1 { fill: var(--c1); } .a2 { fill: var(--c2); }
.a3 { fill: var(--c3); } .a4 { fill: var(--c4); } .a5 { fill: var(--c5); }
.overload { fill: var(--bad); fill-opacity: .2; } .mark { fill: var(--event); fill-opacity: .8; }
circle { fill: none; stroke-width: 1.8; }
.legend { display: flex; flex-wrap: wrap; gap: 2px 14px; font-size: 12.5px; color: var(--soft); }
.legend svg { display: inline-block; width: 20px; height: 8px; margin-right: 5px; vertical-align: middle; }
figcaption { font-size: 12.5px; color: var(--soft); }
pre { background: var(--card); border: 1px solid var(--edge); border-radius: 8px; padding: 12px 14px; overflow-x: auto;
  font-size: 12.5px; line-height: 1.4; }
.notice { max-width: none; margin: 10px 0; padding: 6px 12px; border-left: 4px solid var(--event);
  background: var(--band); } .notice.bad { border-color: var(--bad); background: #d0302418; font-weight: 600; }
.answer { font-size: 30px; font-weight: 650; line-height: 1.2; margin: 0; } .answer + p { font-size: 13.5px; }
.cards + .charts { margin-top: 14px; } .verdict + p { margin-bottom: 16px; max-width: none; }
.legend .thin { stroke-width: 1.8; } .ruled { font-size: 14px; }
.scroll { overflow-x: auto; }
.ruled td { border-top: 1px solid var(--edge); padding-block: 4px; } .ruled td + td { white-space: nowrap; }
.terms td { padding-bottom: 6px; } .terms td + td { text-align: left; overflow-wrap: anywhere; max-width: 90ch; }
.terms td:first-child { width: min(13em, 30vw); color: var(--soft); }
ul { margin: 6px 0; padding-left: 20px; max-width: 100ch; } summary { cursor: pointer; color: var(--soft); }
@media (max-width: 520px) { body { padding-inline: 12px; } .ruled { font-size: 12.5px; } .terms td { display: block; }
  .terms td:first-child { width: auto; padding: 0; } .terms td + td { padding-left: 0; }
  figure { padding-inline: 10px; } figure > svg { overflow: visible; } svg text.tick { font-size: 16px; }
  .ruled td + td { white-space: normal; padding-left: 8px; } }
@media print { :root { --ink: #000; --soft: #444; --page: #fff; --card: #fff; --edge: #bbb; --good: #0f7038;
  --bad: #b3261e;
  --event: #7a5000; --band: #c98a0022; --c0: #0b62a4; --c1: #c2410c; --c2: #15803d; --c3: #7e22ce; --c4: #8a6d00;
  --c5: #be123c; } body { padding: 0; font-size: 11px; } figure, section.card { break-inside: avoid; }
  .charts { grid-template-columns: 1fr 1fr; } pre { white-space: pre-wrap; } }
"""
DATA_BEGIN: Final = '<script type="application/json" id="raylog-lab">'
DATA_END: Final = "</script>"


def page(title: str, body: Iterable[str], data: Mapping[str, Any] | None = None, *, sheet: str = "") -> str:
    """Return a self-contained HTML document, with ``data`` embedded as JSON and the additional CSS in ``sheet``."""
    embedded = "" if data is None else f"{DATA_BEGIN}{_as_script(data)}{DATA_END}\n"
    return (
        '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f"<title>{escape(title)}</title>\n<style>{SHEET}{sheet}</style>\n</head>\n<body>\n"
        + "\n".join(body)
        + f"\n{embedded}</body>\n</html>\n"
    )


def _as_script(data: Mapping[str, Any]) -> str:
    """Return the data as JSON, without anything that could end the script element."""
    return json.dumps(data, separators=(",", ":"), ensure_ascii=False).replace("<", "\\u003c")


def figure(drawn: chart.Chart) -> str:
    box = '<rect class="{}" width="20" height="8"/>'
    keys = [(name, box.format(chart.area_class(number))) for number, name in enumerate(drawn.areas)]
    keys += [(name, f'<polyline class="{kind}" points="0,4 20,4"/>') for name, kind in drawn.line_classes.items()]
    if drawn.overloads:
        keys.append(("overloaded", box.format("overload")))
    if drawn.marks_events:
        keys.append(("events", '<rect class="mark" x="16" width="3" height="8"/>'))
    legend = "".join(f'<span><svg viewBox="0 0 20 8">{key}</svg>{escape(name)}</span>' for name, key in keys)
    return f'<figure><h3>{escape(drawn.title)}</h3><div class="legend">{legend}</div>{chart.svg(drawn)}</figure>'


def card(title: str, rows: Iterable[Sequence[str]], head: Sequence[str] = ()) -> str:
    body = table(rows, head, "ruled" if head else "")
    return f'<section class="card scroll"><h3>{escape(title)}</h3>{body}</section>'


def answer(title: str, value: str, detail: str, kind: str = "") -> str:
    """Return a card with one large figure."""
    body = paragraph(value, f"answer {kind}") + paragraph(detail, "soft")
    return f'<section class="card"><h3>{escape(title)}</h3>{body}</section>'


def notice(text: str, *, is_bad: bool = False) -> str:
    return paragraph(text, "notice bad" if is_bad else "notice")


def bullets(texts: Iterable[str]) -> str:
    return f"<ul>{''.join(f'<li>{escape(text)}</li>' for text in texts)}</ul>"


def folded(summary: str, markup: str) -> str:
    return f"<details><summary>{escape(summary)}</summary>{markup}</details>"


def table(rows: Iterable[Sequence[str]], head: Sequence[str] = (), kind: str = "") -> str:
    above = f"<thead><tr>{''.join(f'<th>{escape(cell)}</th>' for cell in head)}</tr></thead>" if head else ""
    body = "".join(f"<tr>{''.join(f'<td>{escape(cell)}</td>' for cell in row)}</tr>" for row in rows)
    return f"<table{_class(kind)}>{above}<tbody>{body}</tbody></table>"


def paragraph(text: str, kind: str = "") -> str:
    return f"<p{_class(kind)}>{escape(text)}</p>"


def _class(kind: str) -> str:
    return f' class="{kind}"' if kind else ""


def heading(text: str, level: int = 2) -> str:
    return f"<h{level}>{escape(text)}</h{level}>"


def preformatted(text: str) -> str:
    return f"<pre>{escape(text.strip())}</pre>"


def grid(kind: str, parts: Iterable[str]) -> str:
    return f'<div class="{kind}">{"".join(parts)}</div>'


def outcome_of(path: Path) -> Outcome:
    """Read the report of a real run."""
    return read_report(path, Outcome.from_json)


def read_report[Run](path: Path, parse: Callable[[Mapping[str, Any]], Run]) -> Run:
    """Read the results in an HTML report or a JSON file. Raises InvalidError if the file is unreadable or invalid."""
    other = f"{path} is not a report from 'raylog lab run' or 'raylog lab simulate'"
    try:
        text = path.read_text(encoding="utf-8")
    except OSError as error:
        raise InvalidError(f"The report {path} cannot be read: {error.strerror}.") from error
    except UnicodeDecodeError as error:
        raise InvalidError(f"{other}: it is not a text file.") from error
    _, begin, rest = text.rpartition(DATA_BEGIN)
    data, end, _ = rest.partition(DATA_END)
    if text.startswith("{"):
        data = text
    elif not begin or not end:
        raise InvalidError(f"{other}: there is no data in it.")
    try:
        return parse(json.loads(data))
    except InvalidError as error:
        raise InvalidError(f"{path} cannot be read: {error}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InvalidError(f"{path} is a damaged report: its data cannot be read.") from error
