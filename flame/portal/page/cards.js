// The cards of a node. A card has an element, `update`, and `close` where something has to end.
// A view has its runs, `groups` of those that share a line, the path of the node, and `look`: how it is drawn.

const nameOf = (path) => path.split("/").at(-1);
const isClient = (path) => path.split("/").length > 2;
const plural = (count, word) => `${fmt(count)} ${word}${count === 1 ? "" : "s"}`;
const keysOf = (view) => Object.assign({}, ...view.runs.map((run) => run.meta.keys));
const link = (path, text, rest) => h("a", { href: address({ path, t: null, mark: null, ...rest }) }, text);
const haveEnded = ({ runs }) => runs.every((run) => run.meta.verdict);
const named = (run) => [marker(run.line), run.line.label];

function card(id, title, inside, update = () => {}, close = () => {}) {
  const element = h("section", { class: "card", id, "aria-label": title }, h("h2", {}, title), inside);
  return { element, update, close };
}

/** The last value of a column of `flame table`, for the runs of one line. */
const cellOf = (group, column) => group.row.values[column];

const totalOf = (run, node, key) => (run.withholds(key) ? undefined : node.total[key]);

/** Tiles as [name, value of a group, unit] for what no table has: a client or a group, and the costs of runs that go on. */
function nodeTiles(view) {
  const cycles = (run) => run.at(view.path).cycles, total = (run, key) => totalOf(run, run.nodes[view.path], key);
  const label = (key) => keysOf(view)[key].label;
  return [[label("loss"), (run) => cycles(run).findLast((row) => row.m.loss != null)?.m.loss],
    [label("accepts"), (run) => total(run, "accepts")],
    [view.inRounds ? "rounds" : "cycles", (run) => cycles(run).reduce((sum, row) => sum + (row.merged ?? 1), 0)],
    ["time", (run) => (run.withholds("vt") ? null : cycles(run).at(-1)?.vt), "s"],
    ["traffic", (run) => total(run, "bytes_up") + total(run, "bytes_down") + (total(run, "server_bytes") ?? 0), "B"],
    ["work", (run) => total(run, "flops"), "FLOP"],
    ["memory", (run) => total(run, "peak_bytes"), "B"], ["energy", (run) => total(run, "joules"), "J"],
    ["wall time", (run) => cycles(run).at(-1)?.wall, "s"],
  ].map(([name, value, unit]) => [name, ({ runs }) => (runs.map(value).every(Number.isFinite) ? mean(runs.map(value)) : null), unit]);
}

function tiles(view) {
  const { scores, costs } = view.table, isRoot = view.path === "root";
  const isFinal = isRoot && view.groups.some((group) => cellOf(group, "commits")) && (haveEnded(view) || view.groups.length > 1);
  const ofTable = Object.entries({ ...(isRoot && scores), ...(isFinal && costs) })
    .map(([column, { title, unit }]) => [title, (group) => cellOf(group, column), unit]);
  const columns = [...ofTable, ...(isFinal ? [] : nodeTiles(view))].map(([name, value, unit]) => {
    const values = view.groups.map(value);
    return { name, shown: values.map(inOneUnit(values, unit)) };
  }).filter(({ shown }) => shown.some((each) => each !== "-"));
  if (view.groups.length === 1) {
    const tile = ({ name, shown }) => h("div", { class: "tile" }, quiet(name), h("b", {}, shown[0]));
    return h("div", { class: "tiles" }, columns.map(tile));
  }
  const rows = view.groups.map((group, place) => row([marker(group), group.label], columns.map(({ shown }) => shown[place])));
  return card("results", haveEnded(view) ? "At the end" : "So far", table(["", ...columns.map(({ name }) => name)], rows)).element;
}

const tableNotes = (notes) => h("div", { class: "table-notes" }, notes.map((text) => note(text)));

// ---- metrics

/** A mean over seeds ends with the shortest run, but the legend of a score has the table's cell. */
function linesOf({ groups, path }, name, axis, isSparse, isSum) {
  const column = path === "root" && isEvaluated(name) && name.replace(/^eval[._]/, "");
  return linesWith(groups, [name, axis], (run) => run.at(path).points(name, axis, isSparse, isSum), column);
}

/** A group has no line if a table withholds one of the `names`. */
function linesWith(groups, names, pointsOf, column) {
  return groups.map((group) => {
    const line = { ...group, last: cellOf(group, column) }, tables = group.runs.map(pointsOf);
    if (group.runs.some((run) => names.some((name) => run.withholds(name)))) return { ...line, points: [[], []] };
    if (tables.length === 1) return { ...line, points: tables[0] };
    const [xs, means, low, high] = meanOf(tables);
    return { ...line, points: [xs, means], low, high };
  });
}

/** The score that leads the table. Records have only the server's, so another one comes with the table. */
function scoreCard(view) {
  const { runs, table: { metric, scores } } = view, label = scores[metric].title;
  const axis = runs.some((run) => run.withholds("vt")) ? "version" : "vt", axes = runs[0].meta.in_rounds ? ROUND_AXES : AXES;
  const chart = new Chart(`${label} over ${axes[axis][0]}`, "", { ...view.look, axes, axis, height: 260 }, "score");
  const element = h("section", { class: "card", id: "score", "aria-label": label }, chart.element);
  const pointsOf = ({ single }) => [axis, "value"].map((column) => single.curve?.[column] ?? []);
  const lines = () => (metric === "score" ? linesOf(view, metric, axis, true) : linesWith(view.groups, [], pointsOf, metric));
  return { element, update: () => chart.draw(lines()), close: () => chart.close() };
}

/** Whether a group of charts is open, once the reader has chosen. It stays so when the view changes. */
const unfolded = {};

function metricsCard(view) {
  const charts = new Map(), body = h("div"), hint = quiet(), { look, path } = view;

  /** `training loss (mean)`, `accuracy (server)`; at a client the bare name. */
  function titleOf({ label, reduction }) {
    if (reduction === "own") return `${label} (server)`;
    return isClient(path) || reduction === "last" ? label : `${label} (${reduction})`;
  }

  function update() {
    const groups = {}, merged = Math.max(...view.runs.map((run) => Math.max(1, ...run.at(path).cycles.map((row) => row.merged ?? 1))));
    const unit = view.inRounds ? "round" : "cycle";
    hint.textContent = `${merged > 1 ? `A point stands for up to ${plural(merged, unit)}. ` : ""}Sums are shown per ${unit}.`;
    for (const [name, key] of Object.entries(keysOf(view))) {
      const made = linesOf(view, name, look.axis, key.reduction === "own", key.reduction === "sum"), title = titleOf(key);
      const values = made.flatMap((line) => line.points[1]).filter((value) => value != null);
      if (!values.length || (isClient(path) && key.reduction === "max" && !COLUMNS.includes(name))) continue;
      const group = (groups[key.group] ||= { charts: [], constant: [] });
      if (values.length > 1 && values.every((value) => value === values[0])) {
        group.constant.push(`${title} ${fmt(values[0], key.unit)}`);
        continue;
      }
      if (!charts.has(name)) charts.set(name, new Chart(title, key.unit, look, "metrics"));
      group.charts.push(name);
      charts.get(name).draw(made);
    }
    const section = ([name, group], place) => h("details", { open: unfolded[name] ?? (path !== "root" || !place) },
      h("summary", { onclick: ({ target }) => { unfolded[name] = !target.parentNode.open; } }, name),
      h("div", { class: "charts" }, group.charts.map((each) => charts.get(each).element)),
      group.constant.length > 0 && h("p", {}, quiet(`Never changed: ${group.constant.join(", ")}`)));
    const shape = JSON.stringify(groups);
    if (body.shape !== shape) body.replaceChildren(...Object.entries(groups).map(section));
    body.shape = shape;
  }
  return card("metrics", "Charts", [toolbar(view), body, hint], update, () => charts.forEach((chart) => chart.close()));
}

function toolbar({ look, runs, groups, go }) {
  const toggle = (name, text) => {
    const onchange = ({ target }) => go({ [name]: target.checked ? 1 : null });
    return h("label", {}, h("input", { type: "checkbox", "aria-label": text, checked: Boolean(look[name]), onchange }), text);
  };
  const option = ([value, [text]]) => h("option", { value, selected: value === look.axis }, text);
  const axes = Object.entries(look.axes).map(option);
  const smoothing = { type: "range", "aria-label": "smooth", min: "0", max: "0.95", step: "0.05", value: `${look.smooth}` };
  return h("div", { class: "row" },
    h("label", {}, "over", h("select", { "aria-label": "axis", onchange: ({ target }) => go({ axis: target.value }) }, axes)),
    h("label", {}, "smooth", h("input", { ...smoothing, onchange: ({ target }) => go({ smooth: target.value }) })),
    toggle("logx", "log x"), toggle("logy", "log y"), (look.each || runs.length > groups.length) && toggle("each", "each run"));
}

// ---- groups and clients

const COLUMNS = ["accepts", "loss", "staleness", "bytes_up", "work_s", "job_s", "late_s"];

/** A table of the children. The column that was clicked on last sorts it, and is drawn beside it. */
function childrenCard(view) {
  const body = h("div"), kind = view.path === "root" ? "group" : "client";
  let run = view.runs[0], sort = null, chart = null;
  const button = (text, isPressed, change) =>
    h("button", { "aria-pressed": `${isPressed}`, onclick: () => { change(); update(); } }, text);
  const choose = (each) => button(named(each), each === run, () => { run = each; });
  const gone = (child) => (child.alive < child.clients ? `, ${child.clients - child.alive} gone` : "");
  const doing = ([state, why]) => h("span", { class: `is ${state.replace(" ", "-")}`, title: why }, state);
  const now = (child) => (child.state ? doing(child.state) : plural(child.clients, "client") + gone(child));

  function update() {
    const { children, clients } = run.nodes[view.path], { keys } = run.meta, metric = sort || "loss";
    const columns = COLUMNS.filter((name) => !run.withholds(name) && children.some((child) => name in child.total));
    made.element.hidden = !columns.includes("accepts");
    if (made.element.hidden) return;
    const size = (child) => Math.abs(child.total[sort] ?? 0), label = (name) => keys[name].label;
    const ordered = sort ? [...children].sort((a, b) => size(b) - size(a)) : children;
    const sortBy = (name) => { sort = sort === name ? null : name; };
    const heads = columns.map((name) => button(label(name), sort === name, () => sortBy(name)));
    const texts = columns.map((name) => inOneUnit(children.map((child) => child.total[name]), keys[name].unit));
    const rows = ordered.map((child) => row([link(child.path, nameOf(child.path)), child.device && quiet(` ${child.device}`)],
      [now(child), ...columns.map((name, place) => texts[place](child.total[name]))]));
    const look = { axis: view.look.axis, axes: view.look.axes, height: 240, named: true };
    if (chart?.title !== label(metric)) {
      chart?.close();
      chart = new Chart(label(metric), keys[metric].unit, look, "metrics");
    }
    body.replaceChildren(
      h("div", { class: "row" }, view.runs.length > 1 && view.runs.map(choose)),
      h("div", { class: "beside" }, table([kind, run.meta.verdict ? "at the end" : "now", ...heads], rows), chart.element),
      children.length < clients && kind === "client"
        ? quiet(`The newest ${children.length} of ${clients} are listed.`) : "");
    chart.draw(ordered.filter((child) => run.at(child.path).cycles.length).slice(0, HUES).map((child, hue) => {
      const points = run.at(child.path).points(metric, look.axis, true, keys[metric].reduction === "sum");
      return { label: nameOf(child.path), hue, dash: hue % 2 ? [6, 3] : null, points };
    }));
  }
  const title = kind === "group" ? "Groups of clients" : "Clients";
  const made = card("children", title, body, update,
    () => chart?.close());
  return made;
}

/** What a client is doing, and why it can't be chosen or wasn't. */
function stateCard(view) {
  const body = h("div"), said = (run) => {
    const [state, why] = run.nodes[view.path].state;
    return h("p", {}, named(run), ": ", h("b", {}, state), quiet(` ${why}`));
  };
  return card("state", haveEnded(view) ? "State when the run ended" : "State", body, () => body.replaceChildren(...view.runs.map(said)));
}

// ---- timeline and events

function timelineCard(view) {
  const body = h("div"), runs = view.runs.slice(0, 4), { mark } = view.look;
  let shown = null, skipped = 0;
  const turn = (text, by, disabled) => h("button", { disabled, onclick: () => { skipped += by; update(); } }, text);

  async function update() {
    const range = state().t?.split("_").map(Number); // without one, a run that goes on is followed
    const lanesOf = (run, rest) => view.source.lanes(run, view.path, { begin: range?.[0], ...rest });
    const first = await lanesOf(runs[0], { skipped }), isPaged = first.clients > MOST;
    const rest = { skipped: 0, ...(isPaged && { only: Object.keys(first.jobs) }) };
    const lanes = [first, ...await Promise.all(runs.slice(1).map((run) => lanesOf(run, rest)))];
    const pointed = mark && runs[0].at("root").timeOf(Number(mark));
    shown?.close();
    shown = new Timeline(runs, lanes, range, pointed,
      (ends) => view.keep({ t: ends.map((end) => end.toPrecision(6)).join("_") }));
    const [drawn, all] = [shown.clients.length, Math.max(...lanes.map((each) => each.clients))];
    const parts = [drawn < all && `These are ${drawn} of ${all} clients${isPaged ? `, from place ${skipped + 1} by their longest jobs` : ""}.`,
      runs.length < view.runs.length && `These are the first ${runs.length} runs.`,
      lanes.some((each) => !each.whole) && 'This is a part of the jobs. In Python, run.frame("job") has them all.'];
    const pages = first.ranked > MOST && [turn("Slower", -MOST, !skipped), turn("Faster", MOST, skipped + MOST >= first.ranked)];
    keepingFocus(body, () => body.replaceChildren(shown.element, h("div", { class: "row" }, pages, quiet(parts.filter(Boolean).join(" ")))));
  }
  return card("timeline", "Timeline", body, update, () => shown?.close());
}

const SIGNS = { error: "✗", warning: "!", info: "·" };

/** No record may tell why a run was cut short. Then its verdict does. */
function eventsOf(run) {
  const events = [...run.events.values()], { verdict, cut_short: detail, virtual_s: vt } = run.meta;
  if (!detail || events.some((event) => event.class === "crash")) return events;
  const severity = verdict[0] === "CRASH" ? "error" : "warning";
  return [...events, { class: verdict[0].toLowerCase(), severity, path: "root", detail, vt, seq: Infinity }];
}

function eventsTable(view, isWanted) {
  const isHere = (event) => `${event.path}/`.startsWith(`${view.path}/`) && isWanted(event);
  const found = view.runs.flatMap((run) => eventsOf(run).filter(isHere).map((event) => [run, event]));
  const rows = found.sort(([, a], [, b]) => b.vt - a.vt || b.seq - a.seq).slice(0, 300).map(([run, event]) => {
    const name = `${SIGNS[event.severity]} ${event.class.replaceAll("_", " ")}`;
    const times = event.count > 1 && ` ×${event.count}`;
    const place = { t: `${Math.max(0, event.vt - 2)}_${event.vt + 1}` }, isAlert = event.severity !== "info";
    return row(fmt(event.vt, "s"),
      [named(run), h("b", {}, name, times), [event.path !== "root" && [link(event.path, nameOf(event.path)), ": "],
      event.detail, isAlert && [" ", link(event.path, "show", place)]]], event.severity);
  });
  return rows.length ? table(null, rows, "log") : h("span", { class: "good" }, "✓ none");
}

function alertsCard(view) {
  const body = h("div"), update = () => body.replaceChildren(eventsTable(view, (event) => event.severity !== "info"));
  return card("alerts", "Alerts", body, update);
}

function logCard(view) {
  const body = h("div");
  let typed = "";
  const isFound = (event) => `${event.class} ${event.path} ${event.detail}`.toLowerCase().includes(typed);
  const update = () => body.replaceChildren(eventsTable(view, isFound));
  const search = searchField("log", (text) => { typed = text; update(); });
  return card("log", "Log", [h("div", { class: "row" }, search), body], update);
}

// ---- real against simulated

const marked = ({ kind, text }) => h("span", { class: kind }, text);

/** The result in a few words, with a way to the rest. */
function verdictOf({ outcome, more }) {
  const onclick = () => document.getElementById("parity").scrollIntoView();
  const rest = more.map((text) => marked({ kind: "skip", text: `! ${text}` }));
  return h("p", { class: "outcome" }, marked(outcome), rest, h("button", { onclick }, "all checks"));
}

function parityCard(view, pair) {
  const stage = ({ name, counts, open, rungs }) =>
    h("details", { class: "stage", open }, h("summary", {}, h("b", {}, name), counts.map(marked)), rungs.map(rungRow));
  const proved = h("ul", { class: "proved" }, pair.proved.map((each) => h("li", {}, marked(each))));
  const notes = pair.notes.map((text) => note(text));
  const story = pair.story && storyOf(view, pair.story);
  return card("parity", "Real against simulated", [proved, notes, story, pair.stages.map(stage)]);
}

function rungRow({ name, mark, reason, about, detail, numbers, open, evidence }) {
  const shown = h("div", { class: "evidence" }), draw = () => evidence && !shown.hasChildNodes()
    && shown.append(evidenceOf(evidence));
  return h("details", { class: "rung", id: `rung-${name}`, open, ontoggle: draw },
    h("summary", {}, marked(mark), h("span", {}, name.replaceAll("_", " "), quiet(` ${reason}`))),
    h("div", { class: "about" }, about.map((text) => h("p", {}, text)), shown, detail && h("pre", {}, detail),
      quiet(numbers)));
}

/** What a rung compared: both samples as curves, or where two sequences differ. */
function evidenceOf({ title, curves, parted }) {
  if (parted) return h("p", { class: "cells", title }, parted.map((differs) => h("i", { class: differs && "parted" })));
  const chart = new Chart(title, "", { axis: "value" }, title);
  const lines = curves.map((points, hue) => ({ label: ["real", "sim"][hue], hue, dash: hue ? [7, 6] : null, points }));
  chart.draw(lines.filter((line) => line.points[0].length));
  return chart.element;
}

function storyOf(view, { cycle, lines }) {
  const rows = view.runs[0].at("root"), t = `${rows.timeOf(cycle - 2)}_${rows.timeOf(cycle) * 1.02 + 0.1}`;
  const show = link("root", "Show it in the timeline", { mark: cycle, t });
  show.addEventListener("click", () => setTimeout(() => document.getElementById("timeline").scrollIntoView(), 100));
  const told = [h("h3", {}, "Where the runs part, and why"), h("pre", {}, lines.join("\n"))];
  return h("div", { class: "story" }, told, show);
}

// ---- what was run, and on what

function conditionCard({ runs }) {
  const said = (value) => (typeof value === "string" ? value : JSON.stringify(value) ?? "-");
  const facts = runs.map(({ meta }) => ({ run: meta.run, fingerprint: meta.run_fp, ended: meta.verdict?.join(": "),
    ...meta.libraries }));
  const settings = runs.map((run) => run.meta.condition), names = (each) => [...new Set(each.flatMap(Object.keys))];
  const rows = [facts, settings].flatMap((each) => names(each).map((name) => {
    const values = each.map((one) => said(one[name]));
    return row(shownName(name, runs.map((run) => run.meta)), values, each === settings && new Set(values).size > 1 && "apart");
  })).sort((a, b) => b.matches(".apart") - a.matches(".apart"));
  return card("condition", "Condition", [h("div", { class: "row" }, filterOf("condition", rows)),
    table(["", ...runs.map(named)], rows, "log")]);
}

function processesCard(view) {
  const body = h("div"), range = (values, unit) =>
    (values ? [h("b", {}, fmt(values.mean, unit)), quiet(` at most ${fmt(values.max, unit)}`)] : "-");
  const rowsOf = (run) => Object.entries(run.nodes.root.processes).map(([name, each]) =>
    row([named(run), `, ${name === "aggregator" ? "server" : name}`],
      [each.host, range(each.cpu_percent, "%"), range(each.rss_bytes, "B")]));
  const made = card("resources", "Resources", body, () => {
    const rows = view.runs.flatMap(rowsOf);
    made.element.hidden = !rows.length;
    body.replaceChildren(table(["process", "host", "CPU (100 %: one core)", "memory"], rows));
  });
  return made;
}
