// The list of runs, with the settings in which they differ. Its filter and order are part of the address.

const MOST_LISTED = 500;
const narrow = matchMedia("(max-width: 700px)");
const settingText = (value) => (typeof value === "string" ? value : JSON.stringify(value) ?? "-");

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify(keyOf(item));
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return [...groups.values()];
}

/** The settings that tell runs apart, by the rule of `flame.analysis.run_settings.differing`. */
function differingSettings(metas) {
  const known = metas.filter((meta) => meta.condition), found = new Set();
  const names = [...new Set(known.flatMap((meta) => Object.keys(meta.condition)))]
    .filter((name) => !["baseline", "seed"].includes(name) && !name.startsWith("limits."));
  const varies = (name, runs) => groupBy(runs, (meta) => [meta.condition[name]]).length > 1;
  const isNeeded = (name, runs) => {
    const parts = name.split("."), parents = parts.slice(1).map((_, end) => parts.slice(0, end + 1).join("."));
    const types = parents.flatMap((parent) => [parent, `${parent}.type`]).filter((key) => key !== name);
    return groupBy(runs, (meta) => types.map((key) => meta.condition[key])).some((part) => varies(name, part));
  };
  const add = (groups, candidates) => groups.forEach((runs) =>
    candidates.filter((name) => varies(name, runs) && isNeeded(name, runs)).forEach((name) => found.add(name)));
  add(groupBy(known, (meta) => [meta.run_set, meta.baseline]), names);
  add(groupBy(known, (meta) => [meta.run_set]), names.filter((name) => data("shared").includes(name.split(".")[0])));
  return names.filter((name) => found.has(name));
}

const shownName = (name, metas) =>
  (name === "buffer_size" && !metas.every((meta) => meta.is_async) ? "clients_per_round" : name);

const describeSettings = (meta, names) => names.filter((name) => name in (meta.condition || {}))
  .map((name) => `${shownName(name, [meta])}=${settingText(meta.condition[name])}`).join(" ");

/** An entry for each row of each experiment's table (`flame.portal.run_list`). */
function armsOf({ runs, experiments }) {
  const byName = new Map(runs.map((run) => [run.run, run]));
  return experiments.flatMap((experiment) => experiment.arms.map((arm) => {
    const members = arm.runs.map((name) => byName.get(name));
    const { verdict } = members.find((run) => ["DIVERGED", "STARVED"].includes(run.verdict[0])) || members[0];
    return { ...members.at(-1), ...arm, verdict, experiment };
  }));
}

const threePlaces = (value) =>
  (Math.abs(value) < 1e12 ? rounded(value, { minimumFractionDigits: 3, maximumFractionDigits: 3 }) : value.toExponential(2));

const scoreText = ({ values, deviations }, name) =>
  [values[name], deviations?.[name]].filter((each) => each != null).map(threePlaces).join(" ± ") || "-";

/** The winners of an experiment among some arms, and its notes. A score is named unless it is the server's. */
function experimentLines(arms, { runs, columns }) {
  const { run_set: name, world, metric, notes } = arms[0].experiment, won = arms.filter((arm) => arm.winner);
  const link = (some, text) => h("a", { href: address({ runs: some.flatMap((arm) => arm.runs).join() }) }, text);
  const result = (arm) => [` with ${metric === "score" ? "" : `${columns[metric].title} `}${scoreText(arm, metric)}`,
    quiet(` (${plural(arm.runs.length, "seed")}, ${world})`)];
  const settings = (arm) =>
    describeSettings(arm, differingSettings(runs.filter((run) => run.run_set === name && run.baseline === arm.baseline)));
  return [
    won.length > 0 && h("div", { class: "winners" }, h("p", { class: "best" }, link(won, `The winners of ${name}`)),
      won.map((arm) => h("p", { class: "best" }, h("b", {}, arm.baseline), `: ${arm.winner}`, result(arm)))),
    arms.filter((arm) => arm.is_best && !arm.winner).map((arm) =>
      h("p", { class: "best" }, "Best of ", h("b", {}, arm.baseline), quiet(` ${name}`), ": ", link([arm], settings(arm)), result(arm))),
    notes.map((text) => note(h("b", {}, `${name}: `), text))].flat().filter(Boolean);
}

const replacedLines = (runs) => groupBy(runs.filter((run) => run.is_replaced), (run) => [run.run_set]).map((its) =>
  note(h("b", {}, its[0].run_set), ": the means leave out ",
    h("a", { href: address({ runs: its.map((run) => run.run).join() }) }, `${plural(its.length, "run")} of former winners`)));

/** A link to a run beside its twin, with the outcome of their comparison if they had one. */
function twinLink(entry, index) {
  const twin = entry && index.findLast((other) => other.run_fp === entry.run_fp && other.world !== entry.world);
  if (!twin) return entry?.outcome === "unreadable" ? entry.outcome : "";
  const both = entry.world === "real" ? [entry.run, twin.run] : [twin.run, entry.run];
  return h("a", { href: address({ runs: both.join() }) }, entry.outcome || `with its ${twin.world} twin`);
}

/** A column has a name, a title, the value by which it sorts and filters, and what it shows.
 * For the filter, it may `round` a number as it is shown, and have an `alias` and a `word` beside its name and value. */
function columnsOf({ runs: index, columns: { time_s, joules, loss, ...scored } }, settings, isByArm) {
  const column = (name, value, show = (entry) => settingText(value(entry))) =>
    ({ name, title: name === "world" ? "mode" : shownName(name, index), value, show });
  const measured = (name, value, unit) => {
    const text = inOneUnit(unit === "s" ? index.flatMap((run) => [run.values.time_s, run.wall_s]) : index.map(value), unit);
    return { ...column(name, value, (entry) => text(value(entry))), round: (each) => Number(each.toPrecision(3)) };
  };
  const title = (entry) => [h("a", { href: address({ runs: entry.runs.join() }) }, entry.baseline || entry.run),
    quiet(` ${entry.run_set || ""}${entry.is_replaced ? ", former winner" : ""}${entry.has_earlier_code ? ", earlier code" : ""}`)];
  const started = (entry) => (entry.started
    ? new Date(entry.started * 1000).toLocaleString([], { dateStyle: "medium", timeStyle: "short" }) : "-");
  const which = [...settings.map((name) => column(name, (entry) => entry.condition?.[name])),
    isByArm ? column("seeds", (entry) => entry.runs.length) : column("seed", (entry) => entry.seed)];
  const soFar = (entry, name) => isGoing(entry.verdict) && entry.values[name] != null && quiet(" so far");
  const scores = Object.keys(scored).map((name) => ({
    ...column(name, (entry) => entry.values[name], (entry) => [h("span", {}, scoreText(entry, name)), soFar(entry, name)]),
    round: (each) => Number(threePlaces(each)), alias: (entry) => name === "score" && entry.score_name,
  }));
  const shared = [
    column("baseline", (entry) => entry.baseline, title),
    ...(narrow.matches ? [...scores, ...which] : [...which, ...scores]),
    ...Object.entries({ time_s, joules }).filter(([name]) => index.some((run) => run.values[name] != null))
      .map(([name, { title, unit }]) => measured(title, (entry) => entry.values[name], unit)),
    { ...column("ended", (entry) => endingWord(entry.verdict), (entry) => ending(entry.verdict)), word: (entry) => entry.verdict?.[0] },
    column("world", (entry) => entry.world),
  ];
  return isByArm ? shared : [...shared,
    measured("wall time", (entry) => entry.wall_s, "s"),
    column("started", (entry) => entry.started, started),
    column("compared", (entry) => entry.outcome, (entry) => twinLink(entry, index))];
}

const TESTS = { "=": (a, b) => a === b, "!=": (a, b) => a !== b,
  "<": (a, b) => a < b, "<=": (a, b) => a <= b, ">": (a, b) => a > b, ">=": (a, b) => a >= b };

/** The parts of a filter: `lr=0.1`, `score >= 0.8`, or a part of any value. */
const termsOf = (filter) => filter.toLowerCase().replace(/\s*([!<>=]?=|[<>])\s*/g, "$1").split(/\s+/).filter(Boolean)
  .map((word) => {
    const [, name, sign, wanted] = word.match(/^([^!=<>]+)([!<>=]?=|[<>])(.*)$/) || [];
    return { word, name, test: TESTS[sign] ?? TESTS["="], wanted };
  });

/** [full name, value, column] of what a name means for an entry: its columns that end so, or else such settings. */
function meantBy(name, entry, columns) {
  const isMeant = (...names) => names.some((each) => `.${each.toLowerCase()}`.endsWith(`.${name}`));
  const shown = columns.filter((column) => isMeant(column.name, column.title, column.alias?.(entry) || ""))
    .map((column) => [column.name, column.value(entry), column]);
  if (shown.some(([, value]) => value != null)) return shown.filter(([, value]) => value != null);
  const settings = Object.entries({ run_set: entry.run_set, ...entry.condition });
  return [...shown, ...settings.filter(([key]) => isMeant(key, shownName(key, [entry])))];
}

function fits(entry, { word, name, test, wanted }, columns) {
  const text = (value) => settingText(value).toLowerCase();
  if (!name) {
    const values = [entry.run, entry.run_fp, entry.run_set, ...columns.flatMap(({ value, word, round }) =>
      [value(entry), word?.(entry) ?? [], Number.isFinite(value(entry)) && round ? threePlaces(round(value(entry))) : []].flat())];
    return values.some((value) => text(value).includes(word));
  }
  const isOrder = test !== TESTS["="] && test !== TESTS["!="];
  // A bound with no more digits than a column shows is compared with what it shows.
  const bound = Number(wanted), asShown = (value, round) => (round?.(bound) === bound ? round(value) : value);
  return wanted === "" || meantBy(name, entry, columns).some(([, value, { round, word } = {}]) =>
    (typeof value === "number" ? test(asShown(value, round), bound)
      : !isOrder && test(text(word?.(entry)) === wanted ? wanted : text(value), wanted)));
}

/** Says if a name of the filter means nothing or several settings, and why no row is left. */
function filterNotes(terms, entries, columns, isEmpty) {
  const notes = terms.flatMap((term) => {
    const meant = term.name && [...new Set(entries.flatMap((entry) => meantBy(term.name, entry, columns).map(([key]) => key)))];
    if (meant?.length === 0) return `No run has a setting or a column “${term.name}”.`;
    if (!entries.some((entry) => fits(entry, term, columns))) return `No run fits “${term.word}”.`;
    return meant?.length > 1 ? `“${term.name}” stands for ${meant.join(" or ")}.` : [];
  });
  return isEmpty && !notes.some((note) => note.startsWith("No")) ? [...notes, "No run fits all of these."] : notes;
}

/** Entries without a value come last in both directions. */
function sortedBy(entries, column, isRising) {
  const newestFirst = (a, b) => isGoing(b.verdict) - isGoing(a.verdict) || (a.run < b.run ? 1 : -1);
  const byColumn = (a, b) => {
    const [x, y] = [a, b].map(column.value);
    if (x == null || y == null) return (x == null) - (y == null);
    const order = typeof x === "number" && typeof y === "number" ? x - y : settingText(x).localeCompare(settingText(y));
    return isRising ? order : -order;
  };
  return [...entries].sort((a, b) => (column && byColumn(a, b)) || newestFirst(a, b));
}

/** The ticked runs. They stay when the list is drawn again, as in another theme. */
let chosen = new Set();

function listCard(index) {
  const body = h("div"), best = h("div");
  let settings = differingSettings(index.runs);
  const keep = (changes) => { history.replaceState(null, "", address(changes)); update(); };
  const compare = h("button", { class: "main", onclick: () => go({ runs: [...chosen] }) }, "Compare"), count = quiet();
  const clear = h("button", { onclick: () => { chosen.clear(); update(); } }, "Clear");
  const recount = () => {
    compare.disabled = clear.hidden = !chosen.size;
    count.textContent = chosen.size ? `${plural(chosen.size, "run")} chosen` : "";
  };
  const box = (entry) => h("input", {
    type: "checkbox", "aria-label": `Choose ${entry.run}`, checked: entry.runs.every((run) => chosen.has(run)),
    onchange: ({ target }) => {
      entry.runs.forEach((run) => (target.checked ? chosen.add(run) : chosen.delete(run)));
      recount();
    },
  });
  const update = () => keepingFocus(body, () => keepingFocus(best, fill));

  function fill() {
    chosen = chosen.intersection(new Set(index.runs.map((run) => run.run)));
    recount();
    const { find = "", sort, rising, arms: wantsArms } = state(), terms = termsOf(find);
    const hasSeed = terms.some(({ name }) => name === "seed"), arms = wantsArms && !hasSeed; // a mean has no seed
    const found = (entries, columns) => entries.filter((entry) => terms.every((term) => fits(entry, term, columns)));
    const columns = columnsOf(index, settings, arms), [first, ...others] = columns;
    const every = arms ? armsOf(index) : index.runs.map((run) => ({ ...run, runs: [run.run] })), entries = found(every, columns);
    const notes = !index.runs.length ? [`There are no runs in ${index.folder}. This makes the first two: flame run toy --mode both`]
      : every.length ? filterNotes(terms, every, columns, !entries.length) : [];
    const head = ({ name, title }) => h("button", {
      "aria-pressed": `${sort === name}`, class: rising && "rising",
      onclick: () => keep({ sort: name, rising: sort === name && !rising ? 1 : null }),
    }, title);
    const rows = sortedBy(entries, columns.find(({ name }) => name === sort), rising).slice(0, MOST_LISTED)
      .map((entry) => row([box(entry), first.show(entry)], others.map((column) => column.show(entry))));
    const rivals = groupBy(hasSeed ? [] : found(armsOf(index), columnsOf(index, settings, true)), (arm) => [arm.run_set, arm.world]);
    best.replaceChildren(...index.notes.map((text) => note(text)), ...rivals.flatMap((each) => experimentLines(each, index)),
      ...replacedLines(index.runs));
    const before = body.querySelector(".scroll"), scrolled = [before?.scrollLeft, before?.scrollTop];
    body.replaceChildren(...notes.map((text) => note(text)), table(columns.map(head), rows),
      rows.length < entries.length ? quiet(`These are ${rows.length} of ${entries.length}. Sort or filter them.`) : "");
    body.querySelector(".scroll").scrollTo(...scrolled);
  }

  const search = searchField("fedavg lr=0.1 score>0.8", (text) => keep({ find: text || null }));
  search.value = state().find || "";
  const onchange = ({ target }) => keep({ arms: target.checked ? 1 : null });
  const average = h("label", {}, h("input", { type: "checkbox", checked: Boolean(state().arms), onchange }),
    "mean over seeds");
  const chooseVisible = () => { clear.click(); body.querySelectorAll("input").forEach((each) => each.click()); };
  const all = h("button", { onclick: chooseVisible }, "Select all");
  update();
  const follow = (now) => { [index, settings] = [now, differingSettings(now.runs)]; update(); };
  return card("index", "All runs", [best, h("div", { class: "row" }, search, average, all, compare, count, clear), body], follow);
}
