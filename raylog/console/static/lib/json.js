// JSON with exact offsets. A Number is exact only up to 2^53, so a higher offset is a BigInt.
// In a browser without JSON.rawJSON, such offsets are rounded.

const OFFSETS = new Set(["offset", "begin", "end", "committed", "before", "after"]);

function integer(text) {
  return Number.isSafeInteger(Number(text)) || !JSON.rawJSON ? Number(text) : BigInt(text);
}

export function parse(text) {
  const exact = (key, value, context) => (OFFSETS.has(key) && /^\d+$/.test(context?.source) ? integer(context.source) : value);
  return JSON.parse(text, /: ?\d{16}/.test(text) ? exact : undefined);
}

export function stringify(value) {
  return JSON.stringify(value, (_, each) => (typeof each === "bigint" ? JSON.rawJSON(String(each)) : each));
}

/** Convert "partition:offset" to the pair that the API takes. */
export function parsePlace(text) {
  return text.split(":").map(integer);
}
