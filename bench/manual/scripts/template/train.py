"""As ashleve/lightning-hydra-template: groups of configs, whose `_target_` names all parts."""

import hydra

import flame


@hydra.main(version_base="1.3", config_path="configs", config_name="train")
def main(cfg):
    class FromConfig(flame.Task):
        def model(self):
            return hydra.utils.instantiate(cfg.model)

        def train(self):
            return hydra.utils.instantiate(cfg.data).train

        def test(self):
            return hydra.utils.instantiate(cfg.data).test

    condition = flame.Condition(task=FromConfig(), **cfg.flame)
    flame.run(condition, flame.World(kind=cfg.world, workers=1), runs=cfg.runs)


if __name__ == "__main__":
    main()
