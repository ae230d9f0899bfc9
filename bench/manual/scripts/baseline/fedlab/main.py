"""As Flower's baseline `fedprox`: a package that is run with `-m`, and a strategy from a config."""

import hydra
from hydra.utils import instantiate

import flame


def task_of(cfg):
    def loaders():
        from .dataset import make_loaders

        return make_loaders(cfg.dataset, cfg.clients)

    class Clients(flame.Task):
        def model(self):
            return instantiate(cfg.model)

        def client_train(self, client):
            return loaders()[0][client]

        def test(self):
            return loaders()[1]

    return Clients()


@hydra.main(version_base=None, config_path=".", config_name="config")
def main(cfg):
    sizes = {"clients": cfg.clients, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}}
    method = instantiate(cfg.strategy)
    condition = flame.Condition(task=task_of(cfg), method=method, seed=cfg.seed, **sizes)
    flame.run(condition, flame.World(kind=cfg.world, workers=1), runs=f"runs/{cfg.world}")


if __name__ == "__main__":
    main()
