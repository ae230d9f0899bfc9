"""The privacy that a condition plans to spend, against which tests hold what runs have counted."""

from flame.config.checks.privacy import commit_divergence, fewest_candidates


def epsilon(condition, commits):
    """Return the most that so many commits spend if no trainer is lost."""
    divergence = commit_divergence(condition, fewest_candidates(condition))
    return condition.aggregate.epsilon_of(commits * divergence)
