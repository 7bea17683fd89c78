//! MQTT topic filters for `tail --mqtt` (MQTT 5 §4.7). Pure.
//!
//! As in routes, `#` here also fits topics that begin with `$`: this is an operator's view.

/// A filter that was checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter(String);

impl Filter {
    /// `a/+/c`, `a/#`; says what is wrong otherwise.
    pub fn parse(text: &str) -> Result<Filter, String> {
        door::check_filter(text)?;
        Ok(Filter(text.to_owned()))
    }

    /// Whether a topic fits.
    pub fn fits(&self, topic: &str) -> bool {
        door::fits(self.0.as_bytes(), topic.as_bytes(), |_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::Filter;

    fn fits(filter: &str, topic: &str) -> bool {
        Filter::parse(filter).unwrap().fits(topic)
    }

    #[test]
    fn wildcards_fit_as_in_mqtt() {
        assert!(fits("tele/+/SENSOR", "tele/plug1/SENSOR"));
        assert!(!fits("tele/+/SENSOR", "tele/plug1/x/SENSOR"));
        assert!(!fits("tele/+", "tele"));
        assert!(fits("tele/+", "tele/"));
        assert!(fits("tele/#", "tele"));
        assert!(fits("#", "$SYS/x"));
        assert!(fits("/+", "/a"));
        assert!(!fits("+", "/a"));
        assert!(fits("a/b", "a/b"));
        assert!(!fits("a/b", "a/b/c"));
    }

    #[test]
    fn misplaced_wildcards_are_refused() {
        for text in ["", "a/#/b", "a#", "a/b+", "+a"] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }
}
