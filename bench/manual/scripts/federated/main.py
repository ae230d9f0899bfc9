"""As AshwinRJ/Federated-Learning-PyTorch: modules beside the script take the whole `args`."""

from parts import Mlp, load_data, parse_flags

import flame

if __name__ == "__main__":
    args = parse_flags()
    world = vars(args).pop("world")  # or it would count as code, like all of `args`

    class Federated(flame.Task):
        def model(self):
            return Mlp(args)

        def train(self):
            return load_data(args)[0]

        def test(self):
            return load_data(args)[1]

        def clients(self, count):
            return load_data(args)[2]

    chosen = round(args.frac * args.users)
    sizes = {
        "clients": args.users,
        "buffer_size": chosen,
        "concurrency": chosen,
        "stop": {"rounds": 2},
    }
    condition = flame.Condition(task=Federated(), baseline="fedavg", seed=args.seed, **sizes)
    flame.run(condition, flame.World(kind=world, workers=1), runs=f"runs/{world}")
