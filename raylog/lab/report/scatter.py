"""Plots a sweep's cost against its overload as SVG."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from itertools import pairwise, product
from typing import Final, NamedTuple

from raylog.lab.facts import duration, money
from raylog.lab.report.chart import COLOURS, nice_ticks
from raylog.lab.sweeps.figures import Spread, SweepFigures, Variant

SHEET: Final = """
.scatter { margin-top: 14px; } .scatter .scroll svg { min-width: 720px; } .scatter svg text { font-size: 11px; }
.scatter .legend svg { width: 16px; height: 16px; } .scatter .legend span { overflow-wrap: anywhere; }
.scatter text.name { fill: var(--ink); stroke: var(--card); stroke-width: 3; paint-order: stroke; }
.mean { fill: currentColor; stroke: currentColor; } .mean.hollow { fill: var(--card); } .ring { stroke: var(--ink); }
.range { stroke: currentColor; opacity: 0.35; } g:hover > .range { opacity: 1; stroke-width: 2; }
.front { stroke: var(--ink); stroke-width: 1.2; stroke-dasharray: 5 3; }
"""
_TITLE: Final = "Simulated cost against overload (lower left is better)"
_WIDTH, _HEIGHT = 900, 420
_LEFT, _RIGHT, _TOP, _BOTTOM = 70, 870, 28, 376
_CHARACTER, _LINE = 7.0, 15
"""The space for a label's text."""
_LABELS_MAX: Final = 60
_DOT: Final = 4


class _Axis:
    """Spans the values rather than starting at zero, because much of the cost does not depend on scaling."""

    def __init__(self, spreads: Sequence[Spread], begin: float, end: float, *, span_min: float) -> None:
        lowest, highest = min(one.lowest for one in spreads), max(one.highest for one in spreads)
        step = nice_ticks(max(highest - lowest, highest / 200, span_min))[1]
        first, last = max(0, math.floor(lowest / step - 0.1)), math.ceil(highest / step + 0.1)
        self.ticks = [step * number for number in range(first, last + 1)]
        self.decimals = max(0, -math.floor(math.log10(step)))
        self._begin, self._end = begin, end

    def at(self, value: float) -> float:
        share = (value - self.ticks[0]) / (self.ticks[-1] - self.ticks[0])
        return round(self._begin + share * (self._end - self._begin), 1)


class _Box(NamedTuple):
    left: float
    top: float
    right: float
    bottom: float

    def overlaps(self, other: _Box) -> bool:
        return (
            self.left < other.right and other.left < self.right and self.top < other.bottom and other.top < self.bottom
        )


def figure(sweep: SweepFigures) -> str:
    """Return the plot with its legend, or nothing if no run has finished."""
    variants = [variant for variant in sweep.variants if variant.finished]
    if not variants:
        return ""
    x = _Axis([variant.spread("overloaded_s") for variant in variants], _LEFT + 12, _RIGHT, span_min=5)
    y = _Axis([variant.spread("dollars") for variant in variants], _BOTTOM, _TOP, span_min=0.001)
    groups = _groups(variants)
    colours = {group: f"color:var(--c{at % COLOURS})" for at, group in enumerate(dict.fromkeys(groups))}
    front = [(x.at(variant.point[0]), y.at(variant.point[1])) for variant in sweep.front.values()]
    steps = " ".join(f"{x0},{y0} {x1},{y0} {x1},{y1}" for (x0, y0), (x1, y1) in pairwise(front))
    parts = [
        *_axes(x, y),
        f'<polyline class="front" points="{steps}"/>',
        *reversed([_point(variant, colours[group], x, y) for variant, group in zip(variants, groups, strict=True)]),
        *_labels(sorted(variants, key=lambda one: (not one.is_default, one.number not in sweep.front)), x, y),
    ]
    return (
        f'<figure class="scatter"><h3>{_TITLE}</h3><div class="legend">{_legend(variants, colours)}</div>'
        f'<div class="scroll"><svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{_TITLE}">{"".join(parts)}'
        "</svg></div><figcaption>Numbers refer to the table. The axes need not start at zero.</figcaption></figure>"
    )


def _groups(variants: Sequence[Variant]) -> list[str]:
    """Return what each variant's colour stands for."""
    policies = [f"policy: {variant.policy}" for variant in variants]
    return policies if len(set(policies)) <= COLOURS else ["mean"] * len(variants)


def _legend(variants: Sequence[Variant], colours: dict[str, str]) -> str:
    marks = {group: f'<circle class="mean" style="{colour}" r="{_DOT}"/>' for group, colour in colours.items()}
    if variants[0].is_default:
        marks["default policy and settings"] = '<circle class="ring" r="7"/>'
    marks["range over seeds"] = '<path class="range" d="M-8,0H8M0,-8V8"/>'
    marks["Pareto front"] = '<polyline class="front" points="-7,0 7,0"/>'
    if not all(variant.is_comparable for variant in variants):
        marks["incomplete, or the policy fell back"] = f'<circle class="mean hollow" r="{_DOT}"/>'
    return "".join(
        f'<span><svg viewBox="-8 -8 16 16">{mark}</svg>{escape(name)}</span>' for name, mark in marks.items()
    )


def _axes(x: _Axis, y: _Axis) -> Iterator[str]:
    for tick in x.ticks:
        yield f'<path class="grid" d="M{x.at(tick)},{_TOP}V{_BOTTOM}"/>'
        yield f'<text x="{x.at(tick)}" y="{_BOTTOM + 20}" text-anchor="middle">{tick:,.0f}</text>'
    decimals = y.decimals and max(2, y.decimals)
    for tick in y.ticks:
        yield f'<path class="grid" d="M{_LEFT},{y.at(tick)}H{_RIGHT}"/>'
        yield f'<text x="{_LEFT - 6}" y="{y.at(tick) + 4}" text-anchor="end">${tick:,.{decimals}f}</text>'
    yield f'<text x="{_LEFT - 6}" y="{_TOP - 13}" text-anchor="end">cost</text>'
    yield f'<text x="{(_LEFT + _RIGHT) / 2}" y="{_HEIGHT - 6}" text-anchor="middle">seconds overloaded</text>'


def _point(variant: Variant, colour: str, x: _Axis, y: _Axis) -> str:
    overload, cost = variant.spread("overloaded_s"), variant.spread("dollars")
    (across, left, right), (down, bottom, top) = map(x.at, overload), map(y.at, cost)
    title = f"{variant.number}. {variant.label}: {money(cost.mean)}, overloaded for {duration(overload.mean)}"
    centre = f'cx="{across}" cy="{down}"'
    ring = f'<circle class="ring" {centre} r="{2 * _DOT}"/>' if variant.is_default else ""
    return (
        f'<g style="{colour}"><title>{escape(title)}</title>'
        f'<path class="range" d="M{left},{down}H{right}M{across},{bottom}V{top}"/>'
        f'<circle class="mean{"" if variant.is_comparable else " hollow"}" {centre} r="{_DOT}"/>{ring}</g>'
    )


def _labels(variants: Sequence[Variant], x: _Axis, y: _Axis) -> Iterator[str]:
    """Label the points in the given order, where there is space. Points that cover each other share a label."""
    spots: dict[tuple[float, float], list[Variant]] = {}
    for variant in variants:
        own = x.at(variant.point[0]), y.at(variant.point[1])
        spots.setdefault(next((spot for spot in spots if math.dist(spot, own) < 2 * _DOT), own), []).append(variant)
    taken = [_Box(across - _DOT, down - _DOT, across + _DOT, down + _DOT) for across, down in spots]
    for (across, down), here in list(spots.items())[:_LABELS_MAX]:
        for text, (is_right, rise) in product(_names(here, len(spots)), product((True, False), (1, 0))):
            width, gap = _CHARACTER * len(text), 2.5 * _DOT
            left, top = across + gap if is_right else across - gap - width, down - rise * _LINE
            box = _Box(left, top, left + width, top + _LINE)
            if (
                box.left >= _LEFT
                and box.right <= _WIDTH
                and box.bottom <= _BOTTOM
                and not any(map(box.overlaps, taken))
            ):
                taken.append(box)
                place = f'x="{box.left:.1f}"' if is_right else f'x="{box.right:.1f}" text-anchor="end"'
                yield f'<text class="name" {place} y="{box.bottom - 4:.1f}">{escape(text)}</text>'
                break


def _names(here: Sequence[Variant], spots: int) -> list[str]:
    """Return the possible labels of one spot, the most helpful first."""
    first = here[0]
    numbers = ["default" if variant.is_default else str(variant.number) for variant in here]
    if len(here) > 1:
        return [", ".join(numbers[:8] + ["…"] * (len(here) > 8)), f"{numbers[0]}, …"]
    has_space = spots <= 20 and len(first.label) <= 45
    return [f"{first.number}. {first.label}", *numbers] if has_space and not first.is_default else numbers
