// The costs until a score was first reached, as `flame table --target` has them (`flame.portal.tables`).

function targetsCard(view) {
  const body = h("div"), bound = h("span"), ids = view.runs.map((run) => run.id);
  const oninput = () => { view.keep({ target: field.value || null }); update(); };
  const field = h("input", { type: "number", step: "any", value: view.look.target ?? "", oninput });

  function fill({ target, sign, score, titles, rows, notes }) {
    if (!field.value) field.placeholder = target;
    bound.textContent = `${score} of at ${sign > 0 ? "least" : "most"}`;
    const shown = view.arms.flatMap((arm) => rows.filter(({ runs }) => runs.join() === arm.row.runs.join()).map(({ runs, cells }) =>
      row([!view.look.each && marker(arm), arm.name], [runs.length, ...cells.map((cell) => cell.replace(/ (?=[±(])/, "\n"))])));
    body.replaceChildren(table(["", "seeds", ...titles], shown), ...notes.map((text) => note(text)));
  }

  async function update() {
    const typed = field.value;
    body.ariaBusy = "true";
    const found = await view.source.targets(ids, typed).catch((error) => error);
    if (typed !== field.value) return;
    body.ariaBusy = null;
    made.element.hidden = !found;
    if (found instanceof Error) body.replaceChildren(quiet(found.message));
    else if (found) fill(found);
  }

  const made = card("targets", "Costs to a target", [h("div", { class: "row" }, h("label", {}, bound, field)), body], update);
  made.element.hidden = true;
  return made;
}
