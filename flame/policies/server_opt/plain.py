"""The list of flame's server optimizers. Each can stand alone, or inside `clip`."""

from flame.policies.server_opt.adaptive import Adagrad, Adam, Yogi
from flame.policies.server_opt.momentum import DelayedNesterov, Momentum, Nesterov
from flame.policies.server_opt.sgd import Sgd
from flame.policies.server_opt.trust_ratio import TrustRatio

PlainOptimizer = Adagrad | Adam | DelayedNesterov | Momentum | Nesterov | Sgd | TrustRatio | Yogi
