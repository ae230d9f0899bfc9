// Charts: lines of several runs on one axis, with their values under the pointer, as SVG and as CSV.

const HUES = 10;
const colours = new Map(); // of the theme

function css(name) {
  if (!colours.has(name)) colours.set(name, getComputedStyle(document.documentElement).getPropertyValue(name).trim());
  return colours.get(name);
}

/** Pixels that the labels of an axis need for a unit of several letters. */
const roomFor = (unit = "") => 8 * Math.max(0, unit.length - 1);

const widthOf = (_, labels) => Math.max(52, ...(labels || []).map((label) => 10 + 6.5 * label.length));

const hue = (number) => css(`--hue${number % HUES}`);

/** [xs, means, lowest, highest] of runs that differ only in their seed. Between its points a run is linear. */
function meanOf(tables) {
  const xs = [...new Set(tables.flatMap(([x]) => x))].sort((a, b) => a - b), places = tables.map(() => 0);
  const values = xs.map((x) => tables.map(([tx, ty], number) => {
    while (tx[places[number] + 1] <= x) places[number]++;
    const at = places[number], next = Math.min(at + 1, tx.length - 1);
    if (!tx.length || x < tx[0] || x > tx.at(-1) || ty[at] == null || ty[next] == null) return null;
    return ty[at] + (next === at ? 0 : ((x - tx[at]) / (tx[next] - tx[at])) * (ty[next] - ty[at]));
  }).filter((value) => value !== null));
  const runs = tables.filter(([x]) => x.length).length; // as in the figures, a mean ends with the shortest run
  const each = (reduce) => values.map((known) => (known.length === runs ? reduce(known) : null));
  return [xs, each(mean), each((known) => Math.min(...known)), each((known) => Math.max(...known))];
}

const mean = (values) => values.reduce((a, b) => a + b) / values.length;

/** An exponential mean, corrected for its start. */
function smooth([xs, ys], by) {
  let sum = 0, weight = 0;
  return [xs, ys.map((y) => {
    if (y == null) return null;
    sum = sum * by + y * (1 - by);
    weight = weight * by + 1 - by;
    return sum / weight;
  })];
}

function download(name, text) {
  const link = h("a", { href: URL.createObjectURL(new Blob([text])), download: name.replace(/[^\w.-]+/g, "_") });
  link.click();
  URL.revokeObjectURL(link.href);
}

const decimalSteps = (least, count) =>
  Array.from({ length: count }, (_, power) => [1, 2, 5].map((step) => Number(`${step}e${least + power}`))).flat();
const WHOLE_STEPS = decimalSteps(0, 10);
/** Ticks that are round in seconds, minutes and hours. */
const TIME_STEPS = [...decimalSteps(-9, 10), 15, 30, 60, 120, 300, 900, 1800, ...WHOLE_STEPS.map((hours) => 3600 * hours)];

/** Something that uPlot draws when it comes into view (`content-visibility`), as wide as there is room. */
class Plot {
  constructor(height, rest) {
    Object.assign(this, rest, { height });
    this.place = h("div", { class: "plot", style: `min-height:${height}px` });
    this.watch = new ResizeObserver(() => this.fit());
    this.watch.observe(this.place);
    this.place.fit = () => this.fit();
  }

  fit() {
    const width = this.place.clientWidth;
    if (!width || width === this.width) return;
    this.width = width;
    if (this.plot) this.plot.setSize(this);
    else this.draw();
  }

  make(data, { axes, ...options }) {
    const colours = { stroke: () => css("--quiet"), grid: { stroke: () => css("--grid"), width: 1 } };
    const shown = axes.map(({ unit, ...rest }) => ({
      ...colours, ticks: { show: false }, font: "11px system-ui, sans-serif",
      values: (_, all) => tickLabels(all, unit), ...(unit === "s" && { incrs: TIME_STEPS }), ...rest,
    }));
    const size = { width: this.width, height: this.height }, padding = [8, 24, 0, 0], legend = { show: false };
    this.plot?.destroy();
    this.plot = new uPlot({ ...size, legend, padding, axes: shown, ...options }, data, this.place);
  }

  close() { this.watch.disconnect(); this.plot?.destroy(); }
}

// On paper there are also the charts that nobody has scrolled to.
addEventListener("beforeprint", () => document.querySelectorAll(".plot").forEach((place) => place.fit()));

const COUNTED = ["cycle", "version", "round"];

class Chart extends Plot {
  /** look: {axis, logx, logy, smooth, height}. Charts with the same `sync` share their pointer. */
  constructor(title, unit, look, sync) {
    super(look.height || 170, { title, unit, look, sync, axis: look.axes?.[look.axis] || ["", ""] });
    this.values = h("div", { class: "values" });
    const save = (kind, make) => h("button", {
      class: "tiny", "aria-label": `Save ${title} as ${kind}`,
      onclick: () => download(`${title}.${kind.toLowerCase()}`, make()),
    }, kind);
    const tools = h("span", { class: "tools" }, save("SVG", () => this.svg()), save("CSV", () => this.csv()));
    const caption = h("figcaption", {}, h("b", { title }, title), tools);
    this.element = h("figure", { class: "chart" }, caption, this.values, this.place);
  }

  /** lines: [{label, points, hue, dash}], `low` and `high` for a band, and `last` for the legend. */
  draw(lines = this.lines) {
    this.lines = lines;
    if (!lines || !this.width) return;
    const none = { width: 0, points: { show: false } };
    const tables = [], series = [{}], bands = [], { logx, logy, smooth: by } = this.look;
    const put = (points, line, rest) => {
      const from = logx ? points[0].findIndex((x) => x > 0) : 0, stroke = () => hue(line.hue);
      if (logy) points = [points[0], points[1].map((y) => (y > 0 ? y : null))];
      tables.push(from > 0 ? points.map((column) => column.slice(from)) : points);
      series.push({ label: line.label, stroke, width: line.dash ? 1.7 : 2.4, dash: line.dash || [],
        points: line.dash ? { show: false } : { size: 4, fill: stroke }, ...rest });
    };
    for (const line of lines) {
      if (by) put(line.points, line, { alpha: 0.28, width: 1 });
      put(by ? smooth(line.points, by) : line.points, line, { line, column: by ? "smoothed" : "" });
      if (!line.low) continue;
      bands.push({ series: [series.length + 1, series.length], fill: () => `${hue(line.hue)}2e` });
      put([line.points[0], line.low], line, { ...none, column: "minimum" });
      put([line.points[0], line.high], line, { ...none, column: "maximum" });
    }
    const data = tables.length ? uPlot.join(tables) : [[]];
    const steps = COUNTED.includes(this.look.axis) && !logx ? { incrs: WHOLE_STEPS } : {};
    const shape = series.map((each) => each.label + each.width).join() + (data[0].length > 1); // fewer have no scale
    if (shape === this.shape) {
      const { min, max } = this.plot.scales.x, xs = this.plot.data[0];
      this.isZoomed = min !== xs[0] || max !== xs.at(-1);
      this.plot.setData(data);
    } else this.make(data, {
      series, bands,
      scales: { x: { time: false, auto: () => !this.isZoomed, distr: logx ? 3 : 1 }, y: { distr: logy ? 3 : 1 } },
      axes: [{ unit: this.axis[1], size: 24, gap: 4, space: 60 + roomFor(this.axis[1]), ...steps },
        { unit: this.unit, size: widthOf, gap: 5, space: 34 }],
      cursor: { sync: { key: this.sync }, points: { size: 7 }, drag: { x: true, y: false } },
      hooks: { setCursor: [(plot) => this.tell(plot.cursor.idx)] },
    });
    this.shape = shape;
    this.tell(null);
  }

  /** Show the values at a place of the data; null for the last ones. */
  tell(place) {
    if (!this.plot) return;
    const { data, series } = this.plot, shown = series.filter((each) => each.line), [name, unit] = this.axis;
    const at = (column) => column.slice(0, (place ?? column.length) + 1).findLast((value) => value != null);
    const isNamed = shown.length > 1 || this.look.named || shown.some((each) => each.line.low);
    // A `last` of null is a table's empty cell, which no earlier point may fill.
    const told = (each, { last }) => (place == null && last !== undefined ? last : at(data[series.indexOf(each)]));
    const value = (each, number) => h("span", {}, marker(each.line), (isNamed || each.line.isGoing) && `${each.label}: `,
      h("b", {}, fmt(told(each, this.lines[number]), this.unit)));
    this.values.replaceChildren(...shown.map(value),
      place == null ? "" : quiet(`at ${name} ${fmt(data[0][place], unit)}`));
  }

  csv() {
    const { data, series } = this.plot, quote = (cell) => `"${cell.replaceAll('"', '""')}"`;
    const axis = this.axis[2] ?? this.axis[0];
    const head = [axis, ...series.slice(1).map((each) => [each.label, each.column].filter(Boolean).join(", "))].map(quote);
    return [head, ...data[0].map((_, place) => data.map((column) => column[place] ?? ""))].join("\n") + "\n";
  }

  /** The chart as it is on the screen, on white. */
  svg() {
    const { plot, unit, axis } = this, { clientWidth: wide, clientHeight: high } = plot.over, top = 30;
    const left = 4 + plot.over.offsetLeft;
    const x = (value) => (left + plot.valToPos(value, "x")).toFixed(1);
    const y = (value) => (top + plot.valToPos(value, "y")).toFixed(1);
    const escape = (text) => text.replace(/[&<>"]/g, (sign) => `&#${sign.charCodeAt(0)};`);
    const text = (at, level, said, anchor = "middle") =>
      `<text x="${at}" y="${level}" text-anchor="${anchor}">${escape(said)}</text>`;
    const isIn = ({ min, max }) => (value) => value >= min && value <= max, shown = isIn(plot.scales.x);
    const [xs, ys] = plot.axes.map((each) => (each._splits || []).filter(isIn(plot.scales[each.scale])));
    const pen = (each) => `stroke="${each.stroke()}" stroke-width="${each.width}" stroke-dasharray="${each.dash.join(" ")}"`;
    const points = (number) => plot.data[0].flatMap((at, place) =>
      (plot.data[number][place] != null && shown(at) ? `${x(at)},${y(plot.data[number][place])}` : []));
    const lines = plot.series.flatMap((each, number) => (each.column === "minimum"
      ? `<polygon fill="${each.stroke()}" opacity="0.18" points="${[...points(number), ...points(number + 1).reverse()].join(" ")}"/>`
      : number && each.width ? `<polyline fill="none" ${pen(each)} opacity="${each.alpha ?? 1}" points="${points(number).join(" ")}"/>` : []));
    const legend = plot.series.filter((each) => each.line).map((each, place) => {
      const level = top + high + 52 + 16 * place;
      return `<path d="M${left} ${level - 4}h24" ${pen(each)}/>${text(left + 30, level, each.label, "start")}`;
    });
    return `<svg xmlns="http://www.w3.org/2000/svg" width="${wide + left + 16}" height="${high + top + 44 + 16 * legend.length}"
      font-family="sans-serif" font-size="11">${[
      text(left, 16, this.title, "start"), text(left + wide / 2, top + high + 34, axis[0]),
      ...tickLabels(xs, axis[1]).map((label, at) => text(x(xs[at]), top + high + 16, label)),
      ...ys.map((at) => `<path d="M${left} ${y(at)}h${wide}" stroke="#ddd"/>`),
      ...tickLabels(ys, unit).map((label, at) => text(left - 6, y(ys[at]), label, "end")), ...lines, ...legend].join("\n")}</svg>\n`;
  }
}
