"""The staged failures of `ci/alerts`, and their replay in promtool."""
