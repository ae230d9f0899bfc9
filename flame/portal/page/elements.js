"use strict";
// Elements and numbers. What comes from a run is only ever inserted as text.

/** Make an element. `on...` adds a listener; null and false are left out. */
function h(tag, props = {}, ...inside) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(props)) {
    if (value == null || value === false) continue;
    if (name.startsWith("on")) made.addEventListener(name.slice(2), value);
    else if (name in made && typeof value !== "string") made[name] = value;
    else made.setAttribute(name, value);
  }
  made.append(...inside.flat(3).filter((part) => part != null && part !== false));
  return made;
}

const quiet = (...inside) => h("span", { class: "quiet" }, ...inside);

const note = (...inside) => h("p", { class: "note" }, ...inside);

/** Replace what is inside an element, and give the keyboard's focus to the new control that has the old one's name. */
function keepingFocus(element, replace) {
  const nameOf = (each) => each.ariaLabel ?? each.getAttribute("href")?.match(/runs=[^&]*/)?.[0] ?? each.textContent;
  const before = document.activeElement, name = element.contains(before) && nameOf(before);
  replace();
  if (name && !before.isConnected) {
    [...element.querySelectorAll(before.tagName)].find((each) => nameOf(each) === name)?.focus({ preventScroll: true });
  }
}

/** A table that scrolls by itself. rows: made by `row`. */
function table(heads, rows, kind = "") {
  const head = heads && h("thead", {}, h("tr", {}, heads.map((each) => h("th", { scope: "col" }, each))));
  return h("div", { class: `scroll ${kind}` }, h("table", {}, head, h("tbody", {}, rows)));
}

const row = (name, cells, kind) =>
  h("tr", { class: kind }, h("th", { scope: "row" }, name), cells.map((cell) => h("td", {}, cell)));

const searchField = (what, search) => h("input", {
  type: "search", placeholder: what, "aria-label": what, oninput: ({ target }) => search(target.value.toLowerCase()),
});

/** A search field that hides the other rows. */
const filterOf = (what, rows) => searchField(what, (typed) =>
  rows.forEach((each) => { each.hidden = !each.textContent.toLowerCase().includes(typed); }));

/** A line as it is drawn, for legends. Dashes tell it apart without colour. */
const marker = ({ dash, hue }) =>
  h("i", { class: `marker ${!dash ? "" : dash[0] < dash[1] ? "dotted" : "dashed"}`, style: `color: var(--hue${hue % HUES})` });

// ---- numbers

/** A number for people: `0.637`, `1 240`, `3.96 kB`, `14.8 min`; `-` for an absent one. */
function fmt(value, unit = "", precision = 3) {
  if (value == null || Number.isNaN(value)) return "-";
  if (unit === "s") return duration(value, precision);
  const size = Math.abs(value);
  if (size >= 1e21 || (!unit && size >= 1e15)) return value.toExponential(precision - 1) + (unit && ` ${unit}`);
  if (!["B", "FLOP", "J"].includes(unit) && size < 1e6) return digits(value, precision) + (unit && ` ${unit}`);
  const power = Math.min(6, Math.max(0, Math.floor(Math.log10(size || 1) / 3)));
  return `${digits(value / 1000 ** power, precision)} ${["", "k", "M", "G", "T", "P", "E"][power]}${unit}`;
}

/** Return what formats the values of a column. All get the unit of the smallest, so that they compare
 * at a glance. Times get no unit below a second if any is longer. */
function inOneUnit(values, unit = "") {
  const prefixed = ["", "k", "M", "G", "T", "P", "E"].map((prefix, power) => [1000 ** power, prefix + unit]);
  const units = unit === "s" ? [[1e-6, "µs"], [1e-3, "ms"], [1, "s"], [60, "min"], [3600, "h"]]
    : ["B", "FLOP", "J"].includes(unit) && prefixed;
  const sizes = values.filter((value) => Number.isFinite(value) && value).map(Math.abs);
  if (!units || !sizes.length) return (value) => fmt(value, unit);
  const floor = unit === "s" && sizes.some((each) => each >= 1) ? 1 : 0;
  const least = Math.max(floor, sizes.reduce((a, b) => Math.min(a, b)));
  const [size, name] = units.findLast(([each]) => least >= (unit === "s" && each > 1 ? 2 : 1) * each) || units[0];
  return (value) => (Number.isFinite(value) ? `${digits(value / size)} ${name}` : "-");
}

/** The labels of an axis, with as many digits as tell them apart. Times have one unit, in which their step is round. */
function tickLabels(values, unit, precision = 3) {
  const step = Math.abs(values[1] - values[0]), most = step < 30 ? 1 : step < 1800 ? 120 : Infinity;
  const size = Math.min(most, Math.max(...values.map(Math.abs)));
  const text = (value) => (unit === "s" ? duration(value, precision, size) : fmt(value, unit, precision));
  const labels = values.map((value) => (value == null ? "" : text(value)));
  const repeats = labels.some((label, place) => label && label === labels[place - 1]);
  return repeats && precision < 9 ? tickLabels(values, unit, precision + 1) : labels;
}

const thousands = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** Rounds the exact value as Python does. `toFixed` would show 0.813 for the 0.812 of a table. */
const rounded = (value, places) =>
  new Intl.NumberFormat("en", { roundingMode: "halfEven", useGrouping: false, ...places }).format(value.toPrecision(40));

function digits(value, precision = 3) {
  if (Number.isInteger(value) || Math.abs(value) >= 1000) return thousands.format(value).replaceAll(",", "\u202f");
  return Math.abs(value) < 1e-4 ? value.toExponential(precision - 1) : rounded(value, { maximumSignificantDigits: precision });
}

/** size: chooses the unit, as in a table. */
function duration(seconds, precision, size = Math.abs(seconds)) {
  if (size && size < 1e-3) return `${digits(seconds * 1e6, precision)} µs`;
  if (size && size < 1) return `${digits(seconds * 1e3, precision)} ms`;
  if (size < 120 || seconds < 0 || precision > 3) return `${digits(seconds, precision)} s`;
  return size < 7200 ? `${digits(seconds / 60)} min` : `${digits(seconds / 3600)} h`;
}
