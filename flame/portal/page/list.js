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

/** An entry for each condition: the mean over its reported runs (`flame.portal.run_ranking`). */
function armsOf(index) {
  const groups = groupBy(index, (run) => [run.run_set, run.group]);
  return groups.filter((all) => all.some((run) => run.is_reported)).map((all) => {
    const runs = all.filter((run) => run.is_reported);
    const swept = groupBy(all.filter((run) => run.is_of_sweep), (run) => [run.seed]).length;
    const { verdict } = runs.find((run) => ["DIVERGED", "STARVED"].includes(run.verdict[0])) || runs[0];
    return { ...runs.at(-1), runs: runs.map((run) => run.run), members: runs, verdict, swept };
  });
}

/** The values of an entry's runs; none unless each has one. */
function valuesOf(entry, name) {
  const values = (entry.members || [entry]).map((run) => run[name]);
  return values.every(Number.isFinite) ? values : null;
}

const meanValue = (entry, name) => valuesOf(entry, name) && mean(valuesOf(entry, name));
const threePlaces = (value) => rounded(value, { minimumFractionDigits: 3, maximumFractionDigits: 3 });

function scoreText(entry, name) {
  const values = valuesOf(entry, name);
  return values ? [mean(values), deviationOf(values)].filter((each) => each != null).map(threePlaces).join(" ± ") : "-";
}

/** The score that leads the table of an arm beside the others. It is named unless it is the server's. */
function mainScoreText(arm, arms) {
  const name = mainMetric(arms);
  return [arms.find((each) => each.columns?.[name])?.columns[name], scoreText(arm, name)].filter(Boolean).join(" ");
}

/** The best condition among rivals, as `flame.analysis.tuning.best_settings` has ranked them. */
function bestLines(arms) {
  const rivals = groupBy(arms.filter((arm) => !arm.is_tuning && !arm.winner && !arm.has_earlier_code), (arm) => [arm.run_set, arm.baseline, arm.rivalry])
    .filter((group) => group.length > 1);
  return rivals.flatMap((group) => {
    const [best] = group.filter((arm) => arm.rank != null).sort((a, b) => a.rank - b.rank);
    if (!best) return [];
    const family = arms.filter((arm) => arm.run_set === best.run_set && arm.baseline === best.baseline);
    const link = h("a", { href: address({ runs: best.runs.join() }) }, describeSettings(best, differingSettings(family)));
    return [h("p", { class: "best" }, "Best of ", h("b", {}, best.baseline), quiet(` ${best.run_set}`), ": ", link,
      ` with ${mainScoreText(best, group)}`, quiet(` (${plural(best.runs.length, "seed")}, ${best.world}, chosen by ${best.tuned.by})`))];
  });
}

/** The winners of each experiment that has tuned itself (`flame.portal.run_ranking`), with a link to their runs. */
function winnerLines(arms) {
  return groupBy(arms.filter((arm) => arm.winner), (arm) => [arm.run_set, arm.world]).map((won) => h("div", { class: "winners" },
    h("p", { class: "best" }, h("a", { href: address({ runs: won.flatMap((arm) => arm.runs).join() }) }, `The winners of ${won[0].run_set}`),
      quiet(` (${won[0].world})`)),
    won.map((arm) => h("p", { class: "best" }, h("b", {}, arm.baseline), `: ${arm.winner.point} with ${mainScoreText(arm, won)}`,
      quiet(` (${plural(arm.runs.length, "seed")}, tuned ${arm.winner.how})`))),
    [...new Set(won.flatMap((arm) => arm.winner.doubts))].map((doubt) => h("p", { class: "note" }, doubt))));
}

const sweptLines = (arms) => arms.filter((arm) => arm.swept).map((arm) =>
  h("p", { class: "note" }, h("b", {}, arm.baseline), `: its mean leaves out ${plural(arm.swept, "seed")} that only a sweep has run, or an earlier version`));

const replacedLines = (index) => groupBy(index.filter((run) => run.is_replaced), (run) => [run.run_set]).map((runs) =>
  h("p", { class: "note" }, h("b", {}, runs[0].run_set), ": the means leave out ",
    h("a", { href: address({ runs: runs.map((run) => run.run).join() }) }, `${plural(runs.length, "run")} of former winners`)));

/** Names runs that are averaged or ranked together, but had other data, weights or values. */
const mixedLines = (arms) => [...new Set(arms.flatMap((arm) => arm.mixed || []))]
  .filter(() => arms.flatMap((arm) => arm.runs).length > 1)
  .map((note) => h("p", { class: "mixed" }, h("b", {}, "Not one experiment: "), note));

/** Says once for each run-set if runs were made with other code than today's. */
function codeLines(runs) {
  return groupBy(runs, (run) => [run.run_set]).flatMap((alike) => [...new Set(alike.flatMap((run) => run.code_notes || []))]
    .map((note) => h("p", { class: "note other-code" }, h("b", {}, `${alike[0].run_set || "Code"}: `), note)));
}

/** A link to a run beside its twin, with the outcome of their comparison if they had one. */
function twinLink(entry, index) {
  const twin = entry && index.findLast((other) => other.run_fp === entry.run_fp && other.world !== entry.world);
  if (!twin) return entry?.outcome === "unreadable" ? entry.outcome : "";
  const both = entry.world === "real" ? [entry.run, twin.run] : [twin.run, entry.run];
  return h("a", { href: address({ runs: both.join() }) }, entry.outcome || `with its ${twin.world} twin`);
}

/** A column has a name, a title, the value by which it sorts and filters, and what it shows.
 * For the filter, it may `round` a number as it is shown, and have an `alias` and a `word` beside its name and value. */
function columnsOf(index, settings, isByArm) {
  const column = (name, value, show = (entry) => settingText(value(entry))) =>
    ({ name, title: name === "world" ? "mode" : shownName(name, index), value, show });
  const measured = (name, value, unit) => {
    const text = inOneUnit(unit === "s" ? index.flatMap((run) => [run.time, run.wall_s]) : index.map(value), unit);
    return { ...column(name, value, (entry) => text(value(entry))), round: (each) => Number(each.toPrecision(3)) };
  };
  const title = (entry) => [h("a", { href: address({ runs: entry.runs.join() }) }, entry.baseline || entry.run),
    quiet(` ${entry.run_set || ""}${entry.is_replaced ? ", former winner" : ""}${entry.has_earlier_code ? ", earlier code" : ""}`)];
  const started = (entry) => (entry.started
    ? new Date(entry.started * 1000).toLocaleString([], { dateStyle: "medium", timeStyle: "short" }) : "-");
  const which = [...settings.map((name) => column(name, (entry) => entry.condition?.[name])),
    isByArm ? column("seeds", (entry) => entry.runs.length) : column("seed", (entry) => entry.seed)];
  const added = Object.keys(Object.assign({}, ...index.map((run) => run.columns)));
  const scores = [...added, "score"].map((name) => ({
    ...column(name, (entry) => meanValue(entry, name), (entry) => scoreText(entry, name)),
    round: (each) => Number(threePlaces(each)), alias: (entry) => name === "score" && entry.score_name,
  }));
  const shared = [
    column("baseline", (entry) => entry.baseline, title),
    ...(narrow.matches ? [...scores, ...which] : [...which, ...scores]),
    ...Object.entries({ time: "s", energy: "J" }).filter(([name]) => index.some((run) => run[name] != null))
      .map(([name, unit]) => measured(name, (entry) => meanValue(entry, name), unit)),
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

function listCard(index) {
  const chosen = new Set(), body = h("div"), best = h("div");
  let settings = differingSettings(index);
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
    recount();
    const { find = "", sort, rising, arms } = state(), terms = termsOf(find);
    const found = (entries, columns) => entries.filter((entry) => terms.every((term) => fits(entry, term, columns)));
    const columns = columnsOf(index, settings, arms), [first, ...others] = columns;
    const every = arms ? armsOf(index) : index.map((run) => ({ ...run, runs: [run.run] })), entries = found(every, columns);
    const notes = !index.length ? [`There are no runs in ${source.folder}. This makes the first two: flame run toy --mode both`]
      : every.length ? filterNotes(terms, every, columns, !entries.length) : [];
    const head = ({ name, title }) => h("button", {
      "aria-pressed": `${sort === name}`, class: rising && "rising",
      onclick: () => keep({ sort: name, rising: sort === name && !rising ? 1 : null }),
    }, title);
    const rows = sortedBy(entries, columns.find(({ name }) => name === sort), rising).slice(0, MOST_LISTED)
      .map((entry) => row([box(entry), first.show(entry)], others.map((column) => column.show(entry))));
    const rivals = found(armsOf(index), columnsOf(index, settings, true));
    best.replaceChildren(...mixedLines(rivals), ...codeLines(rivals.flatMap((arm) => arm.members)),
      ...winnerLines(rivals), ...bestLines(rivals), ...sweptLines(rivals), ...replacedLines(index));
    const before = body.querySelector(".scroll"), scrolled = [before?.scrollLeft, before?.scrollTop];
    body.replaceChildren(...notes.map((note) => h("p", { class: "note" }, note)), table(columns.map(head), rows),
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
  const follow = (runs) => { [index, settings] = [runs, differingSettings(runs)]; update(); };
  return card("index", "All runs", [best, h("div", { class: "row" }, search, average, all, compare, count, clear), body], follow);
}
