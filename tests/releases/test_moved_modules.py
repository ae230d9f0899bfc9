"""The stored classes of scripts and notebooks name modules of flame that have moved since."""

import pickle

import flame
from flame.config.fleet.delays import Delays
from flame.user_code.cell_digests import CellDigest


def test_their_pickles_find_the_classes():
    assert pickle.loads(b"cflame.methods.fedprox\nFedProx\n.") is flame.FedProx
    assert pickle.loads(b"cflame.config.delays\nDelays\n.") is Delays


def test_their_digests_are_those_of_release_0_5():
    recorded = "7ce81ac14e2b75c9bed45e00e704711566a78f42692420b67b4cdc05c7f122d6"
    assert CellDigest([flame.FedProx, flame.Optimizer]).digest == recorded
