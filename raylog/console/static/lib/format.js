// Formats numbers, sizes and times for display.

import { h } from "./dom.js";

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const NONE = "–";

const digits = (value) => (value >= 99.95 || value === 0 ? 0 : value >= 9.995 ? 1 : 2);

export function number(value, places = 0) {
  if (value === null || value === undefined) return NONE;
  return value.toLocaleString("en-US", { maximumFractionDigits: places, minimumFractionDigits: places });
}

export function bytes(value) {
  if (value === null || value === undefined) return NONE;
  let power = 0;
  while (value >= 1023.5 && power < UNITS.length - 1) {
    value /= 1024;
    power += 1;
  }
  return `${number(value, power === 0 ? 0 : digits(value))} ${UNITS[power]}`;
}

export function byteRate(value) {
  return value === null || value === undefined ? NONE : `${bytes(value)}/s`;
}

export function rate(value) {
  return value === null || value === undefined ? NONE : `${number(value, value < 9.95 && value > 0 ? 1 : 0)}/s`;
}

/** Format a short duration: 0.68 ms, 1.2 s. */
export function time(seconds) {
  if (seconds === null || seconds === undefined) return NONE;
  return seconds < 0.9995 ? `${number(seconds * 1000, digits(seconds * 1000))} ms` : `${number(seconds, digits(seconds))} s`;
}

/** Format a long duration with its two largest units: 2 h 5 min. */
export function age(seconds) {
  if (seconds === null || seconds === undefined) return NONE;
  const units = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
  const first = units.findIndex(([, size]) => seconds >= size);
  if (first < 0) return "0 s";
  const [name, size] = units[first];
  const count = Math.floor(seconds / size);
  const next = units[first + 1];
  const rest = next ? Math.floor((seconds - count * size) / next[1]) : 0;
  return rest ? `${count} ${name} ${rest} ${next[0]}` : `${count} ${name}`;
}

export function percent(share) {
  return share === null || share === undefined ? NONE : `${Math.round(100 * share)} %`;
}

export function dollars(value) {
  return value === null || value === undefined ? NONE : `$${number(value, value < 100 ? 2 : 0)}`;
}

export function clockTime(milliseconds, { seconds = false } = {}) {
  const shown = { hour: "2-digit", minute: "2-digit", hour12: false };
  return new Date(milliseconds).toLocaleTimeString("en-GB", seconds ? { ...shown, second: "2-digit" } : shown);
}

/** Format a timestamp in the browser's time zone: 2026-11-26 04:00:12.345. */
export function timestamp(milliseconds) {
  const at = new Date(milliseconds);
  const local = new Date(milliseconds - at.getTimezoneOffset() * 60000);
  return Number.isNaN(local.getTime()) ? NONE : local.toISOString().slice(0, -1).replace("T", " ");
}

/** Return the heading for a column of timestamps, which names their time zone: Time (Europe/Berlin). */
export function timeHeading() {
  return `Time (${Intl.DateTimeFormat().resolvedOptions().timeZone})`;
}

/** Dim the text if the value is zero or missing. */
export function dimIfZero(value, text) {
  return value ? text : h("span", { class: "faint" }, text);
}

export function counted(count, one, many = `${one}s`) {
  return `${number(count)} ${count === 1 ? one : many}`;
}
