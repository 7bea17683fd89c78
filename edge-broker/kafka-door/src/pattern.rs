//! Matches a consumer's regular expression against topic names. This is the only use of regex-lite.
//!
//! The syntax is RE2's, as in Kafka, and the whole name has to match. Matching never backtracks,
//! but a long pattern is slow over thousands of topics. Patterns are therefore matched one at a
//! time on a background thread, for at most a second each.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::background;
use edge_site::Topic;
use kafka_wire::protocol::ErrorCode;
use regex_lite::{Regex, RegexBuilder};
use smol::lock::Semaphore;

use super::error::ApiError;

/// The size limits of a pattern, as text and compiled.
const TEXT_BYTES_MAX: usize = 4096;
const COMPILED_BYTES_MAX: usize = 128 << 10;

/// The most capture groups. Matching needs memory for each group in each state, which this limits
/// to 8 MB.
const GROUPS_MAX: usize = 64;

/// The time limit both for acquiring `MATCH_PERMIT` and for the matching itself.
const TIMEOUT: Duration = Duration::from_secs(1);

static MATCH_PERMIT: Semaphore = Semaphore::new(1);

/// Returns the topics whose names match, or `None` if that takes too long now. A pattern that
/// cannot be used is refused with the reason.
pub(super) async fn matching(
    pattern: &str,
    topics: Vec<Arc<Topic>>,
) -> Result<Option<Vec<Arc<Topic>>>, ApiError> {
    let Some(permit) = base::within(TIMEOUT, MATCH_PERMIT.acquire()).await else {
        return Ok(None);
    };
    let pattern = pattern.to_owned();
    let matched = background::unblock(move || {
        let (regex, _permit) = (compile(&pattern), permit);
        let regex = regex.map_err(|why| format!("the pattern {pattern:.200} is refused: {why}"))?;
        let until = Instant::now() + TIMEOUT;
        // A topic that is reached after the deadline becomes `None`, and so does the whole result.
        let in_time = topics
            .into_iter()
            .map(|one| (Instant::now() < until).then_some(one));
        let keep =
            |one: &Option<Arc<Topic>>| one.as_ref().is_none_or(|it| regex.is_match(&it.name));
        Ok(in_time.filter(keep).collect())
    });
    let refused = |why: String| ApiError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, why);
    matched.await.map_err(refused)
}

fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > TEXT_BYTES_MAX {
        return Err(format!("it has more than {TEXT_BYTES_MAX} bytes"));
    }
    let build = |text: &str| {
        let built = RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .build();
        built.map_err(|error| error.to_string())
    };
    // Compile the bare pattern first, because an invalid one such as `a)|(b` would become valid
    // once wrapped in a group.
    if build(pattern)?.captures_len() > 1 + GROUPS_MAX {
        return Err(format!(
            "it has more than {GROUPS_MAX} groups: write (?:…) for (…)"
        ));
    }
    build(&format!("^(?:{pattern})$"))
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn the_whole_name_matches_and_hostile_patterns_are_refused() {
        let matches = |pattern, name| compile(pattern).is_ok_and(|regex| regex.is_match(name));
        assert!(matches(r"plant\..*|mqtt", "plant.oven"));
        assert!(!matches(r"plant\..*|mqtt", "mqtt2"));
        assert!(
            matches("(^a.*)|(^b.*)", "boiler"),
            "as librdkafka joins them"
        );
        let (deep, long) = ("(".repeat(2000) + &")".repeat(2000), "a".repeat(5000));
        for pattern in [
            "a)|(b",
            "[",
            "((a{99}){99}){99}",
            &deep,
            &long,
            &"()".repeat(1000),
        ] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
