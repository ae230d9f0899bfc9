// The costs until a score was first reached, as `flame table --target` has them (`flame.portal.target_costs`).

/** -1 if a lower score is better. */
const signOf = (runs) => (runs.some((run) => run.targets?.sign < 0) ? -1 : 1);

/** The target of the runs' stop rule, or else the best score of two digits that all have reached. */
function usualTarget(runs) {
  const sign = signOf(runs), { condition } = runs[0].meta;
  const wanted = condition[`stop.target.${sign > 0 ? "at_least" : "at_most"}`];
  if (wanted != null && (condition["stop.target.metric"] ?? "score") === "score") return wanted;
  const reached = Math.min(...runs.flatMap((run) => run.reaching.scores.slice(-1)).map((score) => sign * score));
  const rounded = Number(reached.toPrecision(2)), step = 10 ** (Math.floor(Math.log10(Math.abs(reached))) - 1);
  return sign * (rounded <= reached ? rounded : Number((rounded - step).toPrecision(2)));
}

/** A cost of each run that has reached the target. */
const costsTo = (runs, column, target) => runs.map(({ reaching: { scores, costs, sign } }) =>
  costs[column]?.values[scores.findIndex((score) => sign * score >= sign * target)]).filter((value) => value != null);

const hasStalled = (run) => run.meta.verdict?.[0] === "STALLED";

function middleOf(values) {
  const sorted = [...values].sort((a, b) => a - b);
  return (sorted[(values.length - 1) >> 1] + sorted[values.length >> 1]) / 2;
}

const missing = (runs, column, target) => runs.filter((run) => !costsTo([run], column, target).length);
const haveCost = (runs, column) => runs.every(({ targets }) => targets.costs[column] || !targets.scores.length);

/** Whether a minority missed the target, so that the column has medians (`flame.analysis.statistics.medians`). */
function needsMedian(runs, column, target) {
  const short = missing(runs, column, target).length;
  return haveCost(runs, column) && short > 0 && 2 * short < runs.length;
}

/** The table's cell; `-` if a seed hasn't recorded this cost. */
function costText(runs, column, target, text, isMedian) {
  if (!haveCost(runs, column)) return "-";
  const known = costsTo(runs, column, target), short = missing(runs, column, target);
  const word = [...new Set(short.map((run) => run.targets.missed))].sort().join(" or ");
  const missed = known.length ? `${word} in ${short.length} of ${runs.length}` : word;
  if (short.length >= known.length) return missed;
  if (!isMedian) return text(mean(known)) + (known.length > 1 ? `\n± ${text(deviationOf(known))}` : "");
  const most = middleOf([...known, ...short.map(() => Infinity)]);
  const least = middleOf([...known, ...short.map((run) => run.targets.costs[column]?.spent ?? 0)]);
  return `${least < most ? "at most " : ""}${text(most)}${short.length ? `\n(${missed})` : ""}`;
}

function targetsCard(view) {
  const body = h("div"), bound = h("span"), { runs, source } = view, asked = new Map();
  const oninput = () => { view.keep({ target: field.value || null }); fill(); };
  const field = h("input", { type: "number", step: "any", value: view.look.target ?? "", oninput });

  function fill() {
    const costs = Object.assign({}, ...runs.map((run) => run.targets.costs)), columns = Object.keys(costs);
    made.element.hidden = !runs.some((run) => run.targets.scores.length);
    if (made.element.hidden) return;
    const metric = mainMetric(runs.map((run) => run.listed));
    for (const run of runs) run.reaching = run.targets[metric] ?? run.targets;
    field.placeholder = usualTarget(runs);
    const target = Number(field.value || field.placeholder);
    const isMedian = (column) => view.groups.some((arm) => needsMedian(arm.runs, column, target));
    const title = (column) =>
      (isMedian(column) ? "median " : "") + (column === "commits" && view.inRounds ? "rounds" : costs[column].title);
    const texts = columns.map((column) => inOneUnit(costsTo(runs, column, target), costs[column].unit));
    const rows = view.groups.map((arm) => row([marker(arm), arm.name],
      [arm.runs.length, ...columns.map((column, place) => costText(arm.runs, column, target, texts[place], isMedian(column)))]));
    const score = byColumns(runs)[0].listed.columns?.[metric] ?? keysOf(view).score.label;
    bound.textContent = `${score} of at ${signOf(runs) > 0 ? "least" : "most"}`;
    body.replaceChildren(table(["", "seeds", ...columns.map(title)], rows));
    if (runs.some(hasStalled)) body.append(quiet("A stalled run might have learned more. With `stall: null` in `stop` it goes on."));
  }

  /** The server reads the whole run for this, so it is asked again only after a new extreme, and at the end.
   * The scores of the clients aren't in the stream, so any evaluation may bring one. */
  async function load(run) {
    const scores = run.at("root").evaluations.map(({ m }) => m.score).filter((score) => score != null);
    const extremes = [Math.min, Math.max].map((pick) => scores.reduce((a, b) => pick(a, b), scores[0]));
    const seen = [mainMetric(runs.map((each) => each.listed)) !== "score" && run.last, extremes, !run.meta.verdict].join();
    if (asked.get(run) === seen) return;
    asked.set(run, seen);
    run.targets = await source.targets(run);
    view.retile();
  }

  const update = () => Promise.all(runs.map(load)).then(() => runs.every((run) => run.targets) && fill(), (error) => {
    made.element.hidden = false;
    body.replaceChildren(quiet(error.message));
  });
  const chooser = h("div", { class: "row" }, h("label", {}, bound, field));
  const made = card("targets", "Costs to a target", [chooser, body], update);
  made.element.hidden = true;
  return made;
}
