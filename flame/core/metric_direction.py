"""Whether more or less of a metric is better."""

import re
from collections.abc import Mapping

ERRORS = (
    "bpb bpc brier cer ece eer err error fid loss mae mape mase medae mse msle nll nmse nrmse"
    " perplexity ppl regret rmse rmsle smape wer"
)
MERIT_ENDS = "acc accuracy auc auroc dice f1 iou mcc precision r2 recall"
NEGATIONS = "neg negative negated minus inverse drop reduction"
MACRO = ("macro_f1", "macro_precision", "balanced_accuracy")
"""The metrics that give each class the same weight."""
MERITS = re.compile("|".join((*MACRO, r"accuracy|mcc|r2|recall_\d+|whole_answers")))
"""The metrics that flame computes itself, and of which more is better."""

SERVER_SCORE, SERVER_VALIDATION = "server_score", "validation_server_score"
"""In a run with validation data, the columns that keep the scores of the server's weights if an
algorithm replaces `score`, or `validation_score`. They tell tuning whether both are of one model.
"""


def may_be_error(metric: str) -> bool:
    """Whether a name has the word of a known error, as `rmse_kwh` or `error_detection_f1` has."""
    words = {*_words(metric)}
    is_negated = "-" in (metric[:1], metric[1:2]) or not words.isdisjoint(NEGATIONS.split())
    return not is_negated and not words.isdisjoint(ERRORS.split())


def is_error(metric: str) -> bool:
    """Whether a name ends in such a word, as `val_mae` does, or in that and `rate`."""
    last = " ".join(_words(metric)).removesuffix(" rate").rpartition(" ")[2]
    return may_be_error(metric) and last in ERRORS.split()


def is_unclear(metric: str) -> bool:
    """Whether a name has an error's word, and ends neither in that nor in a merit's."""
    last = re.split(r"[\W_]", metric.lower())[-1]
    return may_be_error(metric) and not is_error(metric) and last not in MERIT_ENDS.split()


def _words(name: str) -> list[str]:
    return [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)]


def sign_of(lower_is_better: bool | None, name: str = "") -> int:
    """Return the factor after which more of a score is better. If undeclared, its name decides."""
    is_lower = is_error(name) if lower_is_better is None else lower_is_better
    return -1 if is_lower else 1


def declared_directions(*owners: object, score: str = "score") -> dict[str, bool]:
    """Return whether less is better, for each metric that a `lower_is_better` names.

    owners: tasks or algorithms. A later one wins.
    score: the name of the task's score. What is declared of it also stands under `score`.
    """
    found: dict[str, bool] = {}
    for owner in owners:
        match declared := getattr(owner, "lower_is_better", None):
            case bool():
                own = {"score": declared}
            case Mapping():
                # A word such as "max" would count as true, so it declares nothing.
                own = {
                    str(name): bool(is_lower)
                    for name, is_lower in declared.items()
                    if is_lower in (True, False)
                }
            case str():
                own = {declared: True}
            case list() | tuple() | set() | frozenset():
                own = dict.fromkeys(sorted(map(str, declared)), True)
            case _:
                own = {}
        if score in own:
            own.setdefault("score", own[score])
        found |= own
    return found


def how_to_declare(metric: str) -> str:
    """Return the remedy for a metric without a direction."""
    return f'give your class `lower_is_better = {{"{metric}": True}}`, or `False` if more is better'


def assumed_lower(score: str) -> str:
    """Return the note on a score whose name has given its direction."""
    return f"a lower `{score}` is assumed to be better; if it isn't, give `lower_is_better = False`"
