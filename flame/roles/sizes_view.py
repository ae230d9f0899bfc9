"""What the policy `sizes` sees when a cycle opens."""

from statistics import fmean

from flame.policies.sizes import SizesView
from flame.roles.active_policies import ActivePolicies
from flame.roles.commits import Close
from flame.roles.shared_state import RoundState


def sizes_view(
    policies: ActivePolicies, state: RoundState, clients: int, last: Close | None, stamp: int
) -> SizesView:
    """Return the view at `stamp`. last: the close before; None for the first cycle."""
    view = SizesView(policies.start, clients)
    if not policies.adapts_sizes:
        return view
    view.eligible = state.roster.count_free(stamp)
    view.working, view.threshold = state.roster.in_flight, policies.threshold
    view.iteration = state.cycle.progress.iteration
    if last is not None:
        view.pooled, view.variance = last.view.uploads, last.view.variance
        view.committed = last.commits
        ages = [upload.staleness for upload in last.cohort]
        view.staleness = fmean(ages) if ages else None
    return view
