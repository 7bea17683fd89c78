//! Lets the denials of a rule's input cover what the rule publishes.
//!
//! ```text
//! input               output                          a user who is denied private/#
//! private/safe/temp   alarm/hot/private/safe/temp     does not get it
//! private/safe/temp   cmnd/fan/POWER                  gets it
//! ```
//! An output whose MQTT topic names its input reports on that input, so it gets the header
//! `edge-input-topic`. Any other may be a command to a device that may not read the sensor.

use door::rights::Resource;

use crate::as_output_topic;

/// The input topics that guard a published output: all of them if its MQTT topic contains one.
pub fn guarding_inputs<'t>(output: &[u8], mut inputs: Vec<&'t [u8]>) -> Vec<&'t [u8]> {
    if !inputs.iter().any(|input| is_named(input, output)) {
        inputs.clear();
    }
    inputs.retain(|input| *input != output);
    inputs
}

/// Whether a subscriber may get a message with this MQTT topic and these input topics. `may_read`
/// checks its rights.
#[inline]
pub fn may_receive(
    topic: &[u8],
    inputs: impl IntoIterator<Item = impl AsRef<[u8]>>,
    may_read: impl Fn(Resource<'_>) -> bool,
) -> bool {
    let mut inputs = inputs.into_iter();
    may_read(Resource::Topic(topic)) && inputs.all(|it| may_read(Resource::Records(it.as_ref())))
}

/// Whether the MQTT topic of an output contains that of an input.
pub fn is_named(input: &[u8], output: &[u8]) -> bool {
    let encoded = as_output_topic(String::from_utf8_lossy(input));
    contains(output, input) || contains(output, encoded.as_bytes())
}

/// Whether `part` stands in `text` without cutting a word, as `door` does in `doorbell`.
fn contains(text: &[u8], part: &[u8]) -> bool {
    let cuts_word = |at: usize| {
        let around = text.get(at.saturating_sub(1)..=at).unwrap_or_default();
        at > 0 && !around.is_empty() && around.iter().all(u8::is_ascii_alphanumeric)
    };
    let is_at = |at| text[at..].starts_with(part) && !cuts_word(at) && !cuts_word(at + part.len());
    !part.is_empty() && (0..text.len()).any(is_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_is_guarded_if_its_topic_names_the_input() {
        for (input, output, is_guarded) in [
            ("safe/temp", "alarm/hot/safe/temp", true),
            ("safe/temp", "safe/temp_avg", true),
            ("/safe/temp", "avg/safe/temp", true),
            ("safe/\u{1}", "avg/safe/%01", true),
            ("safe/temp", "cmnd/fan/POWER", false),
            ("safe/temp", "alarm/safe", false),
            ("door", "cmnd/doorbell", false),
            ("bell", "cmnd/doorbell", false),
            ("", "cmnd", false),
        ] {
            let guards = guarding_inputs(output.as_bytes(), vec![input.as_bytes(), b"earlier"]);
            assert_eq!(
                guards.len(),
                2 * usize::from(is_guarded),
                "{input} {output}"
            );
        }
    }
}
