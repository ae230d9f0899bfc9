_target_: lab.nets.dense
widths: ["${width}", 10]
activation: {_target_: torch.nn.Tanh}
