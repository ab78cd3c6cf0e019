//! Suggests the topics or consumer groups that a user may have meant.

/// The maximum number of suggestions.
const SUGGESTIONS_MAX: usize = 5;
/// The maximum edit distance of a suggestion that does not contain the name.
const DISTANCE_MAX: usize = 2;

/// Returns the `candidates` that resemble or contain `name`, in any case. The closest comes first.
pub fn similar_names<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let name = name.to_lowercase();
    let scored = candidates.filter_map(|candidate| {
        let lower = candidate.to_lowercase();
        let distance = match lower.len().abs_diff(name.len()) {
            ..=DISTANCE_MAX => strsim::osa_distance(&lower, &name),
            difference => difference,
        };
        (distance <= DISTANCE_MAX || lower.contains(&name)).then_some((distance, candidate))
    });
    let mut scored = Vec::from_iter(scored);
    scored.sort_unstable();
    scored.into_iter().map(|(_, candidate)| candidate).take(SUGGESTIONS_MAX).collect()
}
