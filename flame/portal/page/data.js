// Runs, the rows of their nodes, and where they come from: this file, or the server that sent it.

const data = (id) => JSON.parse(document.getElementById(id)?.textContent || "null");

const AXES = {
  cycle: ["cycle", ""], version: ["model version", ""], round: ["lap", ""], vt: ["simulated time", "s"],
  wall: ["wall time", "s"], samples: ["samples", ""], bytes: ["traffic", "B"], passes: ["forward passes", ""],
  hours: ["compute hours", "h"], ...data("costs"),
};
/** For FedAvg and its relatives, a cycle, a version and a lap are all a round. */
const ROUND_AXES = { version: ["round", ""],
  ...Object.fromEntries(Object.entries(AXES).filter(([name]) => !["cycle", "version", "round"].includes(name))) };
const SUMMED = { samples: ["samples"], bytes: ["bytes_up", "bytes_down"], passes: ["passes"], hours: ["compute_s"],
  ...Object.fromEntries(Object.keys(data("costs")).map((name) => [name, [name]])) };
/** Axes that only some runs have. A row has their sum so far, as it has its time. */
const SPENT = data("spent");
const TIMES = ["cycle", "version", "round", "vt", "wall", ...Object.keys(SPENT)];

function axesOf(runs, inRounds, path) {
  const isRecorded = ([name]) => runs.some((run) => name in (run.nodes.root || run.nodes[path]).spent);
  return { ...(inRounds ? ROUND_AXES : AXES), ...Object.fromEntries(Object.entries(SPENT).filter(isRecorded)) };
}

/** The rows of one node. Those of one cycle are one row, in whatever order they arrive. */
class Rows {
  constructor() { Object.assign(this, { cycles: new Map(), laps: new Map() }); }

  add(row) {
    const [rows, key] = row.complete ? [this.laps, row.round] : [this.cycles, row.cycle];
    if (rows.has(key)) Object.assign(rows.get(key).m, row.m);
    else rows.set(key, row);
  }

  sorted(name = "cycles", by = "cycle") { return [...this[name].values()].sort((a, b) => a[by] - b[by]); }

  /** [xs, ys] of a metric. An absent value is a gap, but what is measured now and then (sparse) is a line. */
  points(key, axis, sparse) {
    const xs = [], ys = [];
    let sum = 0;
    for (const row of axis === "round" ? this.sorted("laps", "round") : this.sorted()) {
      for (const part of SUMMED[axis] || []) sum += (row.m[part] || 0) / (axis === "hours" ? 3600 : 1);
      const x = SUMMED[axis] ? sum : row[axis], y = row.m[key] ?? null;
      if (x == null || (y === null && sparse)) continue;
      if (xs.length && x <= xs.at(-1)) xs.pop(), ys.pop();
      xs.push(x);
      ys.push(y);
    }
    return [xs, ys];
  }

  /** When a cycle closed, or the one before it that has a row. */
  timeOf(cycle) { return this.sorted().findLast((row) => row.cycle <= cycle)?.vt ?? 0; }

  latest(key) { return this.sorted().findLast((row) => row.m[key] != null)?.m[key]; }
}

class Run {
  constructor(meta) {
    const empty = { rows: new Map(), events: new Map(), counted: new Set() };
    Object.assign(this, empty, { meta, id: meta.run, nodes: {}, last: 0 });
  }

  at(path) {
    if (!this.rows.has(path)) this.rows.set(path, new Rows());
    return this.rows.get(path);
  }

  add(record) {
    if (record.kind === "event") return this.addEvent(record);
    const m = Object.fromEntries(Object.entries(record.metrics).map(([key, [value]]) => [key, value]));
    this.at(record.path).add({ ...record, m });
  }

  /** What happened again soon after counts to the first event. */
  addEvent(event) {
    const isSame = (other) => other.class === event.class && other.path === event.path;
    if (this.counted.has(event.seq)) return;
    this.counted.add(event.seq);
    const first = event.again && [...this.events.values()].findLast(isSame);
    if (first) first.count += event.count;
    else this.events.set(event.seq, event);
  }
}

/** A file that has everything inside. Rows are made when somebody looks. */
class Archive {
  constructor({ runs, parity }) {
    this.live = false;
    this.pairs = parity?.pairs || [];
    this.refused = parity?.refused || [];
    this.runs = new Map(runs.map((packed) => [packed.meta.run, this.unpack(packed)]));
  }

  unpack({ meta, events, ...packed }) {
    const run = Object.assign(new Run(meta), { nodes: packed.nodes, note: packed.note, packed });
    events.forEach((event) => run.addEvent(event));
    this.unpackRows(run, "root");
    return run;
  }

  /** Columns become rows. A trainer's rows have the times of the root's. */
  unpackRows(run, path) {
    const root = run.at("root").cycles, tables = Object.entries(run.packed.rows[path] || {});
    const cell = (column, place) => (Array.isArray(column) ? column[place] : column);
    for (const [name, columns] of tables) {
      for (let place = 0; place < columns.n; place++) {
        const row = { complete: name === "laps", m: {} };
        for (const time of TIMES) row[time] = cell(columns[time], place) ?? root.get(row.cycle)?.[time];
        for (const key in columns.m) row.m[key] = cell(columns.m[key], place);
        run.at(path).add(row);
      }
    }
    delete run.packed.rows[path];
  }

  async index() {
    const outcome = (run) => this.pairs.find(({ runs }) => runs.includes(run.id))?.outcome.text;
    return [...this.runs.values()].map((run) =>
      ({ ...run.meta, score: run.at("root").latest("score"), outcome: outcome(run) }));
  }

  async open(id) { return this.runs.get(id); }

  async lanes(run, path) {
    const { children } = run.nodes[path], { lanes } = run.packed;
    if (path === "root") return lanes;
    const below = children.length ? children.map((child) => nameOf(child.path)) : [nameOf(path)];
    const bars = Object.fromEntries(below.map((node) => [node, lanes.bars[node]]));
    return { ...lanes, trainers: below.length, bars };
  }

  async targets(run) { return run.packed.targets; }

  async parity(ids) { return this.pairs.find(({ runs }) => runs.every((run) => ids.includes(run))); }

  async look(run, path) {
    const trainers = Object.values(run.nodes).flatMap((each) => each?.children || []);
    const node = run.nodes[path] || { ...trainers.find((each) => each.path === path), children: [] };
    [path, ...node.children.map((child) => child.path)].forEach((each) => this.unpackRows(run, each));
    return node.path && node;
  }
}

class Server {
  constructor() {
    this.live = true;
    this.refused = [];
    this.runs = new Map();
    this.token = Object.fromEntries([...new URLSearchParams(location.search)].filter(([name]) => name === "token"));
  }

  async get(what, query = {}) {
    const answer = await fetch(`${what}?${new URLSearchParams({ ...query, ...this.token })}`);
    if (!answer.ok) throw new Error((await answer.text()) || answer.statusText);
    return answer.json();
  }

  index() { return this.get("runs"); }
  targets(run) { return this.get("targets", { run: run.id }); }
  lanes(run, path, begin) { return this.get("lanes", { run: run.id, path, ...(begin != null && { begin }) }); }

  async open(id) {
    if (!this.runs.has(id)) this.runs.set(id, new Run(await this.get("meta", { run: id })));
    return this.runs.get(id);
  }

  async parity(ids) {
    return ids.length === 2 ? (await this.get("parity", { one: ids[0], other: ids[1] }))?.pairs[0] : null;
  }

  async look(run, path) {
    const [node, records] = await Promise.all(["node", "history"].map((what) => this.get(what, { run: run.id, path })));
    records.forEach((record) => run.add(record));
    run.last = records.at(-1)?.seq || 0;
    return node;
  }

  /** Call `tell` after each new record, and with true when the run has ended. Returns how to stop. */
  follow(run, path, tell) {
    const query = new URLSearchParams({ run: run.id, path, after: run.last, ...this.token });
    const stream = new EventSource(`stream?${query}`), finish = ({ data }) => {
      run.meta = JSON.parse(data);
      stream.close();
      tell(true);
    };
    stream.onmessage = ({ data }) => { run.add(JSON.parse(data)); tell(false); };
    stream.addEventListener("complete", finish);
    return () => stream.close();
  }
}
