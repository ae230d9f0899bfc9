"""A class of the user's for each place of a condition that takes one."""

import flame
from flame.methods import ForwardGradient
from flame.methods.compression import Int8
from flame.methods.forward_gradient.estimators import CentralDifference
from flame.methods.forward_gradient.perturb import BestOf
from flame.policies import aggregate, commit, partition, payload, rate, select, server_opt, sizes
from flame.policies.staleness import Accept


class OwnAlgorithm(flame.Algorithm): ...


class OwnForward(ForwardGradient): ...


class OwnEstimator(CentralDifference): ...


class OwnProbes(BestOf): ...


class OwnGate(commit.Variance): ...


class OwnCap(commit.Cap): ...


class OwnSelector(select.Random): ...


class OwnRate(rate.FedBuff): ...


class OwnStep(server_opt.Sgd): ...


class OwnMean(aggregate.Mean): ...


class OwnSizes(sizes.Static): ...


class OwnStaleness(Accept): ...


class OwnPartition(partition.Uniform): ...


class OwnDownload(payload.AlwaysFull): ...


class OwnUpload(Int8): ...
