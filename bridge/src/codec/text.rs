//! Characters that MQTT allows in a string, but that a receiver may close its connection for.
//!
//! These are control characters and noncharacters (MQTT 5 §1.5.4). Mosquitto and its client
//! library reject them, so a subscriber that is sent one reconnects and gets it again, for ever.

use super::packet::{Publish, PublishProperties};

/// Whether every client accepts these bytes as a string.
#[inline]
pub(crate) fn is_accepted(text: &[u8]) -> bool {
    // Without an early exit the compiler turns this into vector instructions.
    let is_ascii = (text.iter()).fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    is_ascii || str::from_utf8(text).is_ok_and(|text| !text.contains(is_rejected))
}

fn is_rejected(letter: char) -> bool {
    let code = u32::from(letter);
    letter.is_control() || matches!(code, 0xfdd0..=0xfdef) || code & 0xfffe == 0xfffe
}

impl Publish {
    /// Whether every client accepts its topic and the strings among its properties.
    pub(crate) fn is_accepted(&self) -> bool {
        let mut properties = self.properties.iter();
        is_accepted(&self.topic) && properties.all(|properties| properties.are_accepted())
    }
}

impl PublishProperties {
    /// Whether every client accepts the strings among them.
    pub(crate) fn are_accepted(&self) -> bool {
        let user = self.user.iter().flat_map(|(name, value)| [name, value]);
        let mut texts = user.chain(&self.content_type).chain(&self.response_topic);
        texts.all(|text| is_accepted(text))
    }

    /// Removes the properties that some clients would close their connection for.
    pub(crate) fn keep_accepted(&mut self) {
        self.content_type.take_if(|text| !is_accepted(text));
        self.response_topic.take_if(|text| !is_accepted(text));
        (self.user).retain(|(name, value)| is_accepted(name) && is_accepted(value));
    }
}
