// The costs until a score was first reached, as `flame table --target` has them (`flame.portal.targets`).

/** The rows of the table. Only whole runs are averaged, and of those the newest of each seed. */
function armsShown({ groups }) {
  return groups.flatMap((group) => {
    const byAge = [...group.runs].sort((a, b) => (a.id < b.id ? -1 : 1));
    const parts = groupBy(byAge, ({ id, meta }) => (meta.is_whole ? [meta.run_set] : id));
    return parts.map((part) => {
      const runs = groupBy(part, (run) => [run.meta.seed]).map((repeats) => repeats.at(-1));
      const { is_whole: isWhole, run_set: runSet, run: name } = runs[0].meta;
      const label = group.label.replace(/, mean of \d+$/, "");
      return { runs, name: [marker(group), label, parts.length > 1 && quiet(` ${isWhole ? runSet : name}`)] };
    });
  });
}

/** The target of the runs' stop rule, or else the highest score of two digits that all have reached. */
function usualTarget(runs) {
  const { "stop.target.at_least": wanted, "stop.target.metric": metric } = runs[0].meta.condition;
  if (wanted != null && (metric ?? "score") === "score") return wanted;
  const reached = Math.min(...runs.map((run) => run.targets.scores.at(-1) ?? Infinity));
  const rounded = Number(reached.toPrecision(2)), step = 10 ** (Math.floor(Math.log10(Math.abs(reached))) - 1);
  return rounded <= reached ? rounded : Number((rounded - step).toPrecision(2));
}

/** Mean and deviation if all seeds reached the target; `-` if one hasn't recorded this cost. */
function costText(runs, column, target) {
  const scored = runs.map((run) => run.targets).filter(({ scores }) => scores.length);
  if (!scored.every(({ costs }) => costs[column])) return "-";
  const known = scored.map(({ scores, costs }) => costs[column].values[scores.findIndex((score) => score >= target)])
    .filter((value) => value != null);
  const missed = runs.every((run) => run.meta.verdict) ? "never" : "not yet";
  if (!known.length) return missed;
  if (known.length < runs.length) return `${missed} in ${runs.length - known.length} of ${runs.length}`;
  const { unit } = scored[0].costs[column], spread = known.length > 1 ? `\n± ${fmt(deviationOf(known), unit)}` : "";
  return fmt(mean(known), unit) + spread;
}

function targetsCard(view) {
  const body = h("div"), { runs, source } = view, asked = new Map();
  const oninput = () => { view.keep({ target: field.value || null }); fill(); };
  const field = h("input", { type: "number", step: "any", value: view.look.target ?? "", oninput });

  function fill() {
    const costs = Object.assign({}, ...runs.map((run) => run.targets.costs)), columns = Object.keys(costs);
    made.element.hidden = !runs.some((run) => run.targets.scores.length);
    if (made.element.hidden) return;
    field.placeholder = usualTarget(runs);
    const target = Number(field.value || field.placeholder);
    const title = (column) => (column === "commits" && view.inRounds ? "rounds" : costs[column].title);
    const rows = armsShown(view).map((arm) =>
      row(arm.name, [arm.runs.length, ...columns.map((column) => costText(arm.runs, column, target))]));
    body.replaceChildren(table(["", "seeds", ...columns.map(title)], rows));
  }

  /** The server reads the whole run for this, so it is asked again only after a new best score. */
  async function load(run) {
    const best = run.at("root").sorted().reduce((most, { m }) => Math.max(most, m.score ?? most), -Infinity);
    if (asked.get(run) === best) return;
    asked.set(run, best);
    run.targets = await source.targets(run);
    view.retile();
  }

  const update = () => Promise.all(runs.map(load)).then(() => runs.every((run) => run.targets) && fill(), (error) => {
    made.element.hidden = false;
    body.replaceChildren(quiet(error.message));
  });
  const chooser = h("div", { class: "row" }, h("label", {}, `${keysOf(view).score.label} of at least`, field));
  const made = card("targets", "Costs to a target", [chooser, body], update);
  made.element.hidden = true;
  return made;
}
