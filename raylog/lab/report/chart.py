"""Renders time series as self-contained SVG line charts. raylog/lab/report/html.py defines the colours."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from html import escape
from itertools import groupby
from typing import Final

Values = Sequence[float | None]
"""One value per window. None is a gap."""

WIDTH: Final = 560
HEIGHT: Final = 220
_LEFT, _RIGHT, _BOTTOM = 54, 22, 28
_COLUMNS: Final = WIDTH - _LEFT - _RIGHT
_LABEL_ROW: Final = 13
_LABEL_ROWS_MAX: Final = 4
_LABELLED_EVENTS_MAX: Final = 32
"""More events than this would hide the lines, so they become marks above the plot."""
_LABEL_CHARACTERS_MAX: Final = 44
_MARK_WIDTH: Final = 6
_MARK_LABELS_MAX: Final = 5
_CHARACTER: Final = 5.9
"""The approximate width of a character in a label."""
_TICKS: Final = 5
_DAY_S: Final = 86_400
_TIME_STEPS_MAX: Final = 7
_TIME_UNITS: Final = (
    ("s", 1, (1, 2, 5, 10, 20, 30)),
    ("min", 60, (1, 2, 5, 10, 15, 30)),
    ("h", 3600, (1, 2, 4, 6, 12)),
    ("d", _DAY_S, (1, 2, 5, 10, 30, 100)),
)
"""Each unit of the time axis, with its seconds and the multiples that may lie between two ticks."""
_LOWEST_OF_LOG: Final = 0.1
COLOURS: Final = 6
"""The number of colours on the page. Further lines use the same colours again, with dashes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """An experiment's event, such as a node failure, drawn as a vertical line, with a band if it had a duration."""

    at: float
    ended: float
    label: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    title: str
    """The title, with the unit."""
    lines: Mapping[str, Values]
    """The series to plot, by legend name."""
    seconds: float
    window_s: float
    events: Sequence[Event] = ()
    is_log: bool = False
    is_whole: bool = False
    """Whether the values, and therefore the axis ticks, are integers."""
    areas: Mapping[str, Values] = field(default_factory=dict)
    """Series without gaps to stack behind the lines, by legend name."""
    styles: Mapping[str, str] = field(default_factory=dict)
    """The CSS classes of those lines that do not take the next colour."""
    windows_s: Mapping[str, float] = field(default_factory=dict)
    """The windows of those lines that do not use ``window_s``."""
    overloads: Sequence[tuple[float, float]] = ()
    """The start and end of each period to shade, in order."""
    start_s: float | None = None
    """The Unix time of the chart's start, for an axis in UTC. None gives an axis of elapsed time."""
    labelled_events_max: int = _LABELLED_EVENTS_MAX

    @property
    def line_classes(self) -> dict[str, str]:
        return {name: self.styles.get(name, line_class(at)) for at, name in enumerate(self.lines, len(self.areas))}

    @property
    def marks_events(self) -> bool:
        return len(self.events) > self.labelled_events_max


def svg(chart: Chart) -> str:
    """Return the chart as an SVG element, without the title and legend, which the HTML page adds."""
    rows = [] if chart.marks_events else _label_rows(chart)
    top = 8 + _LABEL_ROW * max((row + 1 for _, row in rows if row is not None), default=int(chart.marks_events))
    totals = [sum(filter(None, values)) for values in zip(*chart.areas.values(), strict=True)]
    known = [value for line in (*chart.lines.values(), totals) for value in line if value is not None]
    ticks = log_ticks(known) if chart.is_log else nice_ticks(max(known, default=0.0), is_whole=chart.is_whole)
    scale = _Scale(seconds=chart.seconds, top=top, ticks=ticks, is_log=chart.is_log)
    parts = [
        *_axes(scale, chart.start_s),
        *_overloads(chart.overloads, scale),
        *_areas(chart, totals, scale),
        *(_marks(chart.events, scale) if chart.marks_events else (_event(event, row, scale) for event, row in rows)),
        *(
            _line(chart.lines[name], kind, chart.windows_s.get(name, chart.window_s), scale)
            for name, kind in chart.line_classes.items()
        ),
    ]
    return f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escape(chart.title)}">{"".join(parts)}</svg>'


def area_class(number: int) -> str:
    return f"area a{number % COLOURS}"


def line_class(number: int) -> str:
    """Return the CSS class of a line and of its mark in the legend."""
    dashed = " dashed" if number >= COLOURS else ""
    return f"c{number % COLOURS}{dashed}"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Scale:
    seconds: float
    top: float
    ticks: tuple[float, ...]
    is_log: bool

    def x(self, at: float) -> float:
        return _LEFT + _COLUMNS * min(max(at / self.seconds, 0.0), 1.0)

    def y(self, value: float) -> float:
        low, high = self.ticks[0], self.ticks[-1]
        if self.is_log:
            value, low, high = (math.log10(max(one, low)) for one in (value, low, high))
        share = (value - low) / (high - low)
        return HEIGHT - _BOTTOM - (HEIGHT - _BOTTOM - self.top) * share


def nice_ticks(highest: float, *, is_whole: bool = False) -> tuple[float, ...]:
    """Return round axis ticks from 0 to at least ``highest``. With ``is_whole``, all ticks are integers."""
    if highest <= 0:
        return (0.0, 1.0)
    rough = max(highest / _TICKS, 1.0 if is_whole else 0.0)
    magnitude = 10.0 ** math.floor(math.log10(rough))
    step = next(step for step in (1, 2, 5, 10) if step * magnitude >= rough) * magnitude
    return tuple(step * number for number in range(math.ceil(highest / step - 1e-9) + 1))


def log_ticks(values: Sequence[float]) -> tuple[float, ...]:
    """Return powers of ten that enclose all values and span at least one decade."""
    positive = [max(value, _LOWEST_OF_LOG) for value in values] or [1.0]
    first = math.floor(math.log10(min(positive)) + 1e-9)
    last = max(math.ceil(math.log10(max(positive)) - 1e-9), first + 1)
    return tuple(10.0**power for power in range(first, last + 1))


def time_ticks(seconds: float, start_s: float | None = None) -> list[tuple[float, str]]:
    """Return the positions and labels of a time axis: elapsed time, or with ``start_s`` the time and date in UTC."""
    steps = [(unit, unit_s, unit_s * count) for unit, unit_s, counts in _TIME_UNITS for count in counts]
    unit, unit_s, step_s = next((step for step in steps if seconds <= step[2] * _TIME_STEPS_MAX), steps[-1])
    if start_s is None or unit == "s":
        return [(at, f"{at // unit_s} {unit}") for at in range(0, int(seconds) + 1, step_s)]
    aligned_s, ticks = min(step_s, _DAY_S), []
    for at in range(math.ceil(start_s / aligned_s) * aligned_s, int(start_s + seconds) + 1, step_s):
        time = datetime.fromtimestamp(at, UTC)
        is_date = seconds > _DAY_S and not at % _DAY_S
        ticks.append((at - start_s, f"{time.day} {time:%b}" if is_date else f"{time:%H:%M}"))
    return ticks


def _axes(scale: _Scale, start_s: float | None) -> Iterator[str]:
    for tick in scale.ticks:
        y, label = scale.y(tick), _tick(tick, tick if scale.is_log else scale.ticks[-1])
        yield f'<line class="grid" x1="{_LEFT}" x2="{WIDTH - _RIGHT}" y1="{y:.1f}" y2="{y:.1f}"/>'
        yield f'<text class="tick" x="{_LEFT - 6}" y="{y + 3.5:.1f}" text-anchor="end">{label}</text>'
    bottom = HEIGHT - _BOTTOM
    for at, label in time_ticks(scale.seconds, start_s):
        x = scale.x(at)
        yield f'<line class="grid" x1="{x:.1f}" x2="{x:.1f}" y1="{bottom}" y2="{bottom + 4}"/>'
        yield f'<text class="tick" x="{x:.1f}" y="{HEIGHT - 4}" text-anchor="middle">{label}</text>'


def _tick(value: float, highest: float) -> str:
    """Format a tick, with the prefix that suits the ``highest`` one."""
    if value and highest >= 10_000:
        return f"{value / 1e6:g}M" if highest >= 1e6 else f"{value / 1000:g}k"
    return f"{value:.9f}".rstrip("0").rstrip(".")


def _label_rows(chart: Chart) -> list[tuple[Event, int | None]]:
    """Return (event, text row) pairs such that no labels overlap. The row is None if the label fits in no row."""
    scale = _Scale(seconds=chart.seconds, top=0.0, ticks=(0.0, 1.0), is_log=False)
    ends: list[float] = []
    placed = []
    for event in sorted(chart.events, key=lambda event: event.at):
        begin, end = _label_span(event, scale)
        row = next((row for row, taken in enumerate(ends) if taken <= begin), len(ends))
        if row < _LABEL_ROWS_MAX:
            ends[row : row + 1] = [end]
        placed.append((event, row if row < _LABEL_ROWS_MAX else None))
    return placed


def _short(label: str) -> str:
    return label if len(label) <= _LABEL_CHARACTERS_MAX else f"{label[: _LABEL_CHARACTERS_MAX - 1]}…"


def _label_span(event: Event, scale: _Scale) -> tuple[float, float]:
    """Return the (left, right) x coordinates of an event's label, placed right of the event's line if it fits there."""
    x, width = scale.x(event.at), _CHARACTER * len(_short(event.label)) + 6
    return (x, x + width) if x + width <= WIDTH else (x - width, x)


def _event(event: Event, row: int | None, scale: _Scale) -> str:
    """Return the SVG that marks an event in a chart: a vertical line, a band for its duration, and its label.

    ``row`` is the label's line of text above the plot. If it is None, the label appears only on hovering.
    """
    x, y = scale.x(event.at), 10 + _LABEL_ROW * (_LABEL_ROWS_MAX - 1 if row is None else row)
    begin, _ = _label_span(event, scale)
    anchor, at = ("start", x + 3) if begin >= x else ("end", x - 3)
    bottom = HEIGHT - _BOTTOM
    band = (
        f'<rect class="band" x="{x:.1f}" y="{scale.top:.1f}" width="{scale.x(event.ended) - x:.1f}" '
        f'height="{bottom - scale.top:.1f}"/>'
        if scale.x(event.ended) - x >= 1
        else ""
    )
    name, text = escape(event.label), escape(_short(event.label))
    label = "" if row is None else f'<text class="label" x="{at:.1f}" y="{y}" text-anchor="{anchor}">{text}</text>'
    line = f'<line class="event" x1="{x:.1f}" x2="{x:.1f}" y1="{y - 8}" y2="{bottom}"><title>{name}</title></line>'
    return f"{band}{line}{label}"


def _marks(events: Sequence[Event], scale: _Scale) -> Iterator[str]:
    """Yield marks above the plot. Neighbouring events share a mark, which is taller and names them on hovering."""
    ordered = sorted(events, key=lambda event: event.at)
    for _, group in groupby(ordered, key=lambda event: scale.x(event.at) // _MARK_WIDTH):
        near = list(group)
        labels = [event.label for event in near[:_MARK_LABELS_MAX]]
        if len(near) > len(labels):
            labels.append(f"and {len(near) - len(labels)} more")
        x, height, title = scale.x(near[0].at), 4 + len(labels), escape("\n".join(labels))
        yield (
            f'<rect class="mark" x="{x - 1:.1f}" y="{scale.top - 3 - height:.1f}" width="2" '
            f'height="{height}"><title>{title}</title></rect>'
        )


def _overloads(periods: Sequence[tuple[float, float]], scale: _Scale) -> Iterator[str]:
    """Yield shaded bands. The shortest period remains visible, and bands that touch are merged."""
    bands: list[tuple[float, float]] = []
    for begin, end in periods:
        left, right = scale.x(begin), max(scale.x(end), scale.x(begin) + 1)
        bands.append((bands.pop()[0] if bands and left <= bands[-1][1] else left, right))
    for left, right in bands:
        yield (
            f'<rect class="overload" x="{left:.1f}" y="{scale.top:.1f}" width="{right - left:.1f}" '
            f'height="{HEIGHT - _BOTTOM - scale.top:.1f}"/>'
        )


def _thinned(line: Values) -> list[int]:
    """Return the windows to draw: in each column of the plot, those with the lowest and the highest value, and a gap.

    Averaging or sampling would hide short peaks.
    """
    size, kept = max(1, math.ceil(len(line) / _COLUMNS)), {0, len(line) - 1} if line else set()
    for first in range(0, len(line), size):
        column = line[first : first + size]
        known = [value for value in column if value is not None]
        extremes = (min(known, default=None), max(known, default=None), None)
        kept.update(first + column.index(value) for value in extremes if value in column)
    return sorted(kept)


def _point(window: int, value: float, window_s: float, scale: _Scale) -> str:
    return f"{scale.x((window + 0.5) * window_s):.1f},{scale.y(value):.1f}"


def _areas(chart: Chart, totals: Values, scale: _Scale) -> Iterator[str]:
    lower = [(window, 0.0) for window in _thinned(totals)]
    for number, values in enumerate(chart.areas.values()):
        upper = [(window, below + (values[window] or 0.0)) for window, below in lower]
        points = " ".join(_point(window, value, chart.window_s, scale) for window, value in upper + lower[::-1])
        yield f'<polygon class="{area_class(number)}" points="{points}"/>'
        lower = upper


def _line(line: Values, kind: str, window_s: float, scale: _Scale) -> str:
    runs: list[list[str]] = [[]]
    for window in _thinned(line):
        if (value := line[window]) is None:
            runs.append([])
        else:
            runs[-1].append(_point(window, value, window_s, scale))
    drawn = []
    for run in runs:
        if len(run) == 1:
            x, y = run[0].split(",")
            drawn.append(f'<circle class="{kind}" cx="{x}" cy="{y}" r="1.6"/>')
        elif run:
            drawn.append(f'<polyline class="{kind}" points="{" ".join(run)}"/>')
    return "".join(drawn)
