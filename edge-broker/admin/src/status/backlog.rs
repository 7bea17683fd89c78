//! Detects a backlog that grows old although its uplink reports no failure.

use alarm_codes::AlarmCode;
use host::table::counted;
use host::units::show_age;
use uplink::{Label, Problem};

use crate::report::Uplink;

/// How long the oldest message of an uplink has waited without another alarm to explain it.
///
/// The age is measured with the monotonic clock, so a wrong date raises no alarm. During an outage
/// it is paused, which leaves time to catch up afterwards. It is not reset, so a flapping link
/// cannot hide the backlog.
#[derive(Debug, Default)]
pub struct BacklogAge {
    age_ms: u64,
    /// The time of the last report, if messages waited then and nothing explained it.
    waited_at_ms: Option<u64>,
}

impl BacklogAge {
    /// Updates the age. `oldest_age_ms` is the age of the oldest waiting message, and
    /// `is_explained` means that another alarm accounts for the delay.
    pub fn handle_report(&mut self, now_ms: u64, oldest_age_ms: Option<u64>, is_explained: bool) {
        let waits_at_ms = oldest_age_ms.filter(|_| !is_explained).map(|_| now_ms);
        if let Some((before_ms, now_ms)) = self.waited_at_ms.zip(waits_at_ms) {
            self.age_ms += now_ms.saturating_sub(before_ms);
        }
        self.age_ms = self.age_ms.min(oldest_age_ms.unwrap_or(0));
        self.waited_at_ms = waits_at_ms;
    }

    /// Whether messages are waiting without explanation, and have done so for more than
    /// `age_ms_max`.
    pub fn exceeds(&self, age_ms_max: u64) -> bool {
        self.waited_at_ms.is_some() && self.age_ms > age_ms_max
    }
}

/// The problem of an uplink whose backlog is too old.
pub fn problem(label: &Label, uplink: &Uplink) -> Problem {
    let waiting = counted(uplink.waiting, "message");
    let age = show_age(uplink.oldest_age_ms.unwrap_or(0));
    let (cause, remedy) = match cause(uplink) {
        Some(cause) => (format!(" ({cause})"), "remove that cause"),
        None => (
            String::new(),
            "check the speed of the link and the uplink's rate limits, forward less",
        ),
    };
    Problem::new(
        AlarmCode::UplinkBacklog,
        format!(
            "the backlog for {} has {waiting} and is {age} old{cause}",
            label.name()
        ),
        format!("{remedy}, or raise {}", label.key("backlog_age_s_max")),
    )
}

/// Why one of the uplink's topics has waiting messages, if the uplink knows a reason.
pub fn cause(uplink: &Uplink) -> Option<String> {
    let mut waiting = uplink.topics.iter().filter(|topic| topic.waiting > 0);
    waiting.find_map(|topic| Some(format!("{}: {}", topic.name, topic.reason.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::BacklogAge;

    /// The first second of an hour at which the limit of five minutes is exceeded.
    fn first_alarm(age_s: impl Fn(u64) -> u64, is_down: impl Fn(u64) -> bool) -> Option<u64> {
        let mut backlog = BacklogAge::default();
        (0..3600).find(|&second| {
            backlog.handle_report(second * 1000, Some(age_s(second) * 1000), is_down(second));
            backlog.exceeds(300_000)
        })
    }

    #[test]
    fn only_a_backlog_that_ages_on_a_working_link_counts() {
        assert_eq!(first_alarm(|_| 2, |_| false), None, "steady traffic");
        assert_eq!(first_alarm(|second| second, |_| false), Some(301));
        assert_eq!(
            first_alarm(|second| second, |second| second < 1000),
            Some(1301)
        );
        assert_eq!(
            first_alarm(|second| second, |second| second % 4 == 3),
            Some(601)
        );
        let step = |second| if second == 500 { 86_400 } else { 2 };
        assert_eq!(first_alarm(step, |_| false), None, "a step of the date");
    }
}
