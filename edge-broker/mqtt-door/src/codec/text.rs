//! Characters that MQTT allows in a string, but that a receiver may close its connection for.
//!
//! These are control characters and noncharacters (MQTT 5 §1.5.4). Mosquitto and its client
//! library reject them, so a subscriber that is sent one reconnects and gets it again, for ever.

use super::packet::{Publish, PublishProperties};

/// Whether every client accepts these bytes as a string.
#[inline]
pub fn is_accepted(text: &[u8]) -> bool {
    is_printable_ascii(text) || is_accepted_unicode(text)
}

/// This check runs for every delivery, so it is vectorised over chunks of eight bytes. The last
/// chunk overlaps the previous one, which avoids a slower loop for the remainder.
#[inline]
fn is_printable_ascii(text: &[u8]) -> bool {
    let add = |all: bool, byte: &u8| all & matches!(byte, b' '..=b'~');
    let Some(last) = text.last_chunk::<8>() else {
        return text.iter().fold(true, add);
    };
    let is_printable = |chunk: &[u8; 8]| chunk.iter().fold(true, add);
    is_printable(last) && text.as_chunks::<8>().0.iter().all(is_printable)
}

fn is_accepted_unicode(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| !text.contains(base::is_refused_in_mqtt))
}

impl Publish {
    /// Whether every client accepts the message's topic and string properties.
    #[inline]
    pub fn is_accepted(&self) -> bool {
        let mut properties = self.properties.iter();
        is_accepted(&self.topic) && properties.all(|properties| properties.are_accepted())
    }
}

impl PublishProperties {
    /// Whether every client accepts all string properties.
    pub(crate) fn are_accepted(&self) -> bool {
        let user = self.user.iter().flat_map(|(name, value)| [name, value]);
        let mut texts = user.chain(&self.content_type).chain(&self.response_topic);
        texts.all(|text| is_accepted(text))
    }

    /// Removes the properties that some clients would close their connection for.
    pub fn keep_accepted(&mut self) {
        self.content_type.take_if(|text| !is_accepted(text));
        self.response_topic.take_if(|text| !is_accepted(text));
        (self.user).retain(|(name, value)| is_accepted(name) && is_accepted(value));
    }
}

#[cfg(test)]
mod tests {
    use super::is_accepted;

    #[test]
    fn a_control_character_is_found_at_every_place_of_every_length() {
        for length in 1..40 {
            assert!(is_accepted(&vec![b'a'; length]));
            for at in 0..length {
                let mut text = vec![b'a'; length];
                text[at] = b'\r';
                assert!(!is_accepted(&text), "{at} of {length}");
            }
        }
    }
}
