// A card with a time series chart. The figures above the chart show the latest values, or the values at the cursor.

import { fill, h, head, svg } from "./dom.js";
import { clockTime } from "./format.js";

const HEIGHT = 150;
const TOP = 14;
const BOTTOM = 20;
const HOUR_MS = 3600000;

/**
 * Create a chart. `series` is [{name, format}], the y axis reaches at least `floor`, and `base` is 1024 for bytes.
 * Call update({begin_ms, end_ms, at_ms: […], columns: [[…], …], now: […]}) to draw it. A null value leaves a gap.
 */
export function lineChart({ title, series, floor = 0, base = 1000 }) {
  const figures = series.map((line, number) => ({
    value: h("strong", {}, "–"),
    element: h("span", { class: "figure" }),
    name: h("span", { class: `key c${number}` }, line.name),
  }));
  figures.forEach((figure) => fill(figure.element, figure.value, figure.name));
  const when = h("span", { class: "when" }, "now");
  const drawing = svg("svg", { class: "chart", height: HEIGHT, tabindex: "0", role: "img", "aria-label": title });
  const element = h("section", { class: "card chart-card", "aria-label": title },
    head(title, when), h("div", { class: "figures" }, figures.map((figure) => figure.element)), drawing);

  let data = null;
  let cursor = null;

  const updateFigures = () => {
    const values = cursor === null ? data.now : data.columns.map((column) => column[cursor]);
    figures.forEach((figure, number) => fill(figure.value, series[number].format(values[number])));
    const isShort = data.end_ms - data.begin_ms <= HOUR_MS;
    fill(when, cursor === null ? "now" : clockTime(data.at_ms[cursor], { seconds: isShort }));
  };

  const draw = () => {
    const width = drawing.clientWidth;
    if (!data || !width) return;
    const x = (at) => ((at - data.begin_ms) / (data.end_ms - data.begin_ms)) * width;
    const highest = Math.max(floor, ...data.columns.flat().filter((value) => value !== null));
    const ticks = niceTicks(highest, base);
    const top = ticks.at(-1);
    const y = (value) => HEIGHT - BOTTOM - (value / top) * (HEIGHT - BOTTOM - TOP);
    const parts = ticks.map((tick) => [
      svg("line", { class: tick === 0 ? "axis" : "grid", x1: 0, x2: width, y1: y(tick), y2: y(tick) }),
      tick !== 0 && svg("text", { class: "tick", x: 0, y: y(tick) - 4 }, short(series[0].format(tick))),
    ]);
    for (const at of timeTicks(data.begin_ms, data.end_ms, width)) {
      parts.push(svg("text", { class: "tick", x: x(at), y: HEIGHT - 5, "text-anchor": "middle" }, clockTime(at)));
    }
    data.columns.forEach((column, number) => {
      for (const run of runs(column)) {
        const points = run.map((place) => `${x(data.at_ms[place]).toFixed(1)},${y(column[place]).toFixed(1)}`);
        const [first, last] = [x(data.at_ms[run[0]]), x(data.at_ms[run.at(-1)])];
        const area = `${first},${y(0)} ${points.join(" ")} ${last},${y(0)}`;
        if (number === 0) parts.push(svg("polygon", { class: "area", points: area }));
        parts.push(run.length === 1 ? svg("circle", { class: `dot c${number}`, cx: first, cy: y(column[run[0]]), r: 1.5 })
          : svg("polyline", { class: `line c${number}`, points: points.join(" ") }));
      }
    });
    if (cursor !== null) {
      const at = x(data.at_ms[cursor]);
      parts.push(svg("line", { class: "cursor", x1: at, x2: at, y1: TOP - 6, y2: HEIGHT - BOTTOM }));
      data.columns.forEach((column, number) => {
        const value = column[cursor];
        if (value !== null) parts.push(svg("circle", { class: `dot c${number}`, cx: at, cy: y(value), r: 3.5 }));
      });
    }
    fill(drawing, parts);
    updateFigures();
  };

  const point = (place) => {
    cursor = place;
    draw();
  };
  drawing.addEventListener("pointermove", (event) => {
    if (!data?.at_ms.length) return;
    const box = drawing.getBoundingClientRect();
    const at = data.begin_ms + ((event.clientX - box.left) / box.width) * (data.end_ms - data.begin_ms);
    const distances = data.at_ms.map((each) => Math.abs(each - at));
    point(distances.indexOf(Math.min(...distances)));
  });
  drawing.addEventListener("pointerleave", () => point(null));
  drawing.addEventListener("blur", () => point(null));
  drawing.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || !data?.at_ms.length) return;
    event.preventDefault();
    const last = data.at_ms.length - 1;
    point(Math.min(last, Math.max(0, (cursor ?? last + 1) + step)));
  });
  new ResizeObserver(draw).observe(drawing);

  const update = (newer) => {
    if (cursor !== null && data) {
      const at = data.at_ms[cursor];
      const place = newer.at_ms.findIndex((each) => each >= at);
      cursor = place < 0 ? null : place;
    }
    data = newer;
    const message = series.map((line, number) => `${line.name}: ${line.format(data.now[number])}`).join(", ");
    drawing.setAttribute("aria-label", `${title}. Now ${message}. Arrow keys show earlier values.`);
    draw();
  };
  return { element, update };
}

/** Return y axis ticks that are round numbers in the displayed unit. */
function niceTicks(highest, base) {
  if (highest <= 0) return [0, 1];
  const unit = base ** Math.floor(Math.log(highest) / Math.log(base) + 1e-9);
  const rough = highest / unit / 2.5;
  const magnitude = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((each) => each * magnitude >= rough - 1e-9) * magnitude * unit;
  return Array.from({ length: Math.ceil(highest / step - 1e-9) + 1 }, (_, number) => number * step);
}

/** Strip trailing zeros from an axis label: 50.0 KiB/s becomes 50 KiB/s. */
function short(text) {
  return text.replace(/\.0+(?=\D|$)|(\.\d*?[1-9])0+(?=\D|$)/, "$1");
}

function timeTicks(begin, end, width) {
  const minutes = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360, 720];
  const wanted = (end - begin) / 60000 / Math.max(2, width / 90);
  const step = (minutes.find((each) => each >= wanted) ?? 1440) * 60000;
  const zone = new Date(begin).getTimezoneOffset() * 60000;
  const found = [];
  for (let at = Math.ceil((begin - zone) / step) * step + zone; at < end; at += step) {
    const place = ((at - begin) / (end - begin)) * width;
    if (place > 16 && place < width - 16) found.push(at);
  }
  return found;
}

/** Split a column at its gaps, and return the indexes of each unbroken stretch. */
function runs(column) {
  const found = [[]];
  column.forEach((value, place) => (value === null ? found.push([]) : found.at(-1).push(place)));
  return found.filter((run) => run.length);
}
