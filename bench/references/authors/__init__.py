"""flame beside figures that were recorded from the code of Oort, FedScale, REFL and FLSim."""
