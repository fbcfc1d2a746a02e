// Numbers with units. A missing value is a dash.

/** @typedef {(value: number | null | undefined) => string} Format */

/** @param {(value: number) => string} format @returns {Format} */
const orDash = (format) => (value) => (typeof value === "number" && Number.isFinite(value) ? format(value) : "–");

/** @param {number} base @param {string[]} units */
const scaled = (base, units) =>
  orDash((value) => {
    const power = Math.max(
      0,
      units.findLastIndex((_, index) => value >= base ** index),
    );
    return `${Number((value / base ** power).toPrecision(3))}${units[power]}`;
  });

export const integer = orDash((value) => Math.round(value).toLocaleString("en"));
export const compact = scaled(1000, ["", "k", "M", "B"]);
export const size = scaled(1024, [" B", " KiB", " MiB", " GiB", " TiB"]);
export const micros = scaled(1000, [" µs", " ms", " s"]);
export const percent = orDash((value) => `${Number(value.toFixed(1))}%`);

export const duration = orDash((value) => {
  const seconds = Math.ceil(value);
  const parts = [seconds / 86400, (seconds / 3600) % 24, (seconds / 60) % 60, seconds % 60].map(Math.floor);
  const first = parts.findIndex((part) => part > 0);
  return parts
    .map((part, index) => `${part}${"dhms"[index]}`)
    .slice(first)
    .slice(0, 2)
    .join(" ");
});

/** The local time, with the date unless it is today. @param {number} unixMs */
export function time(unixMs) {
  const date = new Date(unixMs);
  const day =
    date.toDateString() === new Date().toDateString()
      ? ""
      : date.toLocaleDateString("en", { month: "short", day: "numeric" });
  return `${day} ${date.toLocaleTimeString("en-GB")}`.trim();
}

/** @param {number} count @param {string} noun */
export const counted = (count, noun) => `${integer(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {string} text */
export const clip = (text, lengthMax = 300) => (text.length > lengthMax ? `${prefix(text, lengthMax)}…` : text);

/** Like `clip`, but states how many lines or characters are missing. @param {string} text @param {number} lengthMax */
export function truncate(text, lengthMax) {
  if (text.length <= lengthMax) return text;
  const lineEnd = text.lastIndexOf("\n", lengthMax);
  const isByLine = lineEnd > lengthMax / 2;
  const shown = prefix(text, isByLine ? lineEnd : lengthMax);
  const count = (/** @type {string} */ part) => (isByLine ? part.split("\n").length : [...part].length);
  const total = count(text);
  return `${shown}\n… ${integer(total - count(shown))} of ${counted(total, isByLine ? "line" : "character")} not shown`;
}

/** Never splits a surrogate pair. @param {string} text @param {number} lengthMax */
const prefix = (text, lengthMax) => text.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, "");

/** Deeper levels are not indented further, because the output would grow quadratically. */
const INDENT_LEVELS_MAX = 20;

/** Indents a JSON object or array; null for other text. Tokens are copied, so long numbers keep their digits. @param {string} text */
export function indentJson(text) {
  try {
    if (!(JSON.parse(text) instanceof Object)) return null;
  } catch {
    return null;
  }
  let depth = 0;
  const newline = (/** @type {number} */ level) => `\n${"  ".repeat(Math.min(level, INDENT_LEVELS_MAX))}`;
  return text.replace(/"(?:\\.|[^"\\])*"|[[{]\s*[\]}]|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newline(++depth);
    if (token === "}" || token === "]") return newline(--depth) + token;
    if (token === ",") return token + newline(depth);
    return token === ":" ? ": " : token.trim();
  });
}
