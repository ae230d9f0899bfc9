"""The kinds of figures, by the name for `family:`."""

from flame.figures.families.ablation import Ablation
from flame.figures.families.bars import Bars, ProductivityBars
from flame.figures.families.distributions import Busy, ClientEnergy, Engagements, Participation
from flame.figures.families.family import Family
from flame.figures.families.figure_row import Row
from flame.figures.families.learning_curves import Learning
from flame.figures.families.sessions import Sessions
from flame.figures.families.stacked_bars import Bytes, CommitRules, Utilisation
from flame.figures.families.sweep import Sweep
from flame.figures.families.variance_decay import VarianceDecay

FAMILIES: dict[str, type[Family]] = {
    "learning": Learning,
    "bars": Bars,
    "productivity": ProductivityBars,
    "utilisation": Utilisation,
    "busy": Busy,
    "bytes": Bytes,
    "client_energy": ClientEnergy,
    "engagements": Engagements,
    "participation": Participation,
    "sessions": Sessions,
    "variance": VarianceDecay,
    "commit_rules": CommitRules,
    "ablation": Ablation,
    "sweep": Sweep,
    "row": Row,
}

__all__ = ["FAMILIES", "Family"]
