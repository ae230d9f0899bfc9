# The shipped sweeps, once they are finished: `flame sweep bins-and-alpha`, `flame sweep steps-and-probes`, `flame sweep toy-rates`.

runs: ../../runs

figures:
  bins-and-alpha:
    {family: sweep, sweep: bins-and-alpha, x: partition.alpha, y: method.batch_size, x_label: label skew alpha (Dirichlet), y_label: bin size (samples)}
  bins-and-alpha-drop:
    {family: sweep, sweep: bins-and-alpha, x: partition.alpha, y: method.batch_size, z: loss_drop, kind: lines, x_label: label skew alpha (Dirichlet), y_label: bin size}
  steps-and-probes:
    {family: sweep, sweep: steps-and-probes, x: method.perturb.probes, y: server_opt.type, x_label: probes of an upload (count), y_label: server step (rule)}
  steps-and-probes-drop:
    {family: sweep, sweep: steps-and-probes, x: server_opt.type, y: method.perturb.probes, z: loss_drop, kind: lines, x_label: server step (rule), y_label: probes}
  toy-rates:
    {family: sweep, sweep: toy-rates, x: server_opt.lr, y: commit.variance.threshold, x_label: learning rate (step of sgd), y_label: threshold of V (per coordinate)}
