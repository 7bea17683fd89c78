//! Typed payloads: any `serde` value, in the format of postcard.
//!
//! The payload holds the fields in order, without names or types. Both ends therefore need the same
//! definition, and a type mismatch is detected only if the bytes fail to decode.

use core::fmt;

use postcard::{DeserializerError, SerializerError};
use serde::{Deserialize, Serialize};

use super::{Client, Command, Number, PublishError, Topic};
use crate::{Level, Outbox};

/// Reason why a value was not published or not decoded. Its text names the remedy.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueError {
    /// The message was not queued, for the same reasons as with [`Client::publish`].
    Publish(PublishError),
    /// The type uses a part of `serde` that postcard lacks, or its `Serialize` failed.
    Unsupported,
    /// The payload is not a value of this type.
    OtherType,
    /// The payload has this many bytes after the value.
    TrailingBytes(usize),
}

impl<O: Outbox, const FRAME: usize, const TOPICS: usize> Client<'_, O, FRAME, TOPICS> {
    /// Queues a value like [`Client::publish`]. Encoding it takes `FRAME` bytes of stack.
    pub fn publish_value<T: Serialize + ?Sized>(
        &mut self,
        topic: Topic,
        key: &[u8],
        value: &T,
        level: Level,
        now_ms: u64,
    ) -> Result<Number, ValueError> {
        let mut buffer = [0; FRAME];
        let payload = postcard::to_slice(value, &mut buffer).map_err(|error| match error {
            SerializerError::PushError(_) => ValueError::Publish(PublishError::TooLarge),
            _ => ValueError::Unsupported,
        })?;
        let queued = self.publish(topic, key, payload, level, now_ms);
        queued.map_err(ValueError::Publish)
    }
}

impl<'c> Command<'c> {
    /// Decodes the whole payload as one value, which may borrow `&str` and `&[u8]` from it.
    ///
    /// Call [`Client::command_done`] after an error too, or no further command arrives.
    pub fn value<T: Deserialize<'c>>(&self) -> Result<T, ValueError> {
        match postcard::take_from_bytes(self.payload) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(ValueError::TrailingBytes(rest.len())),
            Err(
                DeserializerError::UnsupportedDeserAny
                | DeserializerError::UnsupportedDeserIdent
                | DeserializerError::UnsupportedDeserIgnoredAny,
            ) => Err(ValueError::Unsupported),
            Err(_) => Err(ValueError::OtherType),
        }
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Publish(PublishError::Full) => "the outbox is full: call drive, then try again",
            Self::Publish(PublishError::TooMany) => "the topic is unknown: call Client::topic",
            Self::Publish(PublishError::TooLarge) => {
                "topic, key and value do not fit into a frame: shorten them, or raise FRAME"
            }
            Self::Unsupported => {
                "postcard cannot handle this type: remove serde's flatten, tag and untagged, and \
                 check any Serialize of your own"
            }
            Self::OtherType => "the payload is of another type: use the same one at both ends",
            Self::TrailingBytes(_) => {
                "bytes follow the value: use the same type at both ends, and send no newline"
            }
        })
    }
}

impl core::error::Error for ValueError {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Device;

    /// The payload as it waits in the outbox.
    fn published<T: Serialize>(value: T) -> Result<std::vec::Vec<u8>, ValueError> {
        let (name, key) = ("press-7", [7; 16]);
        let mut client = Client::new(Device { name, key }, [1; 8]);
        let topic = client.topic("dev/press-7/reading").unwrap();
        let number = client.publish_value(topic, b"", &value, Level::Disk, 0)?;
        let (mut outbox, mut bytes) = (client.into_outbox(), [0; 256]);
        outbox.find(number).unwrap();
        let len = outbox.read(number, &mut bytes).unwrap();
        Ok(bytes[..len].to_vec())
    }

    fn received<'c, T: Deserialize<'c>>(payload: &'c [u8]) -> Result<T, ValueError> {
        let (id, topic) = (1, b"dev/press-7/valve");
        Command { id, topic, payload }.value()
    }

    #[test]
    fn a_value_has_the_bytes_of_the_postcard_format() {
        let (value, bytes) = (
            (300_u32, -2_i16, 21.5_f32, "ok"),
            b"\xac\x02\x03\0\0\xac\x41\x02ok",
        );
        assert_eq!(published(value).unwrap(), bytes);
        assert_eq!(received(bytes), Ok(value));
    }

    #[test]
    fn each_mistake_has_its_error() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Flat {
            #[serde(flatten)]
            rest: (),
        }
        let too_large = Err(ValueError::Publish(PublishError::TooLarge));
        assert_eq!(published(&[0_u8; 240][..]), too_large, "with its topic");
        assert_eq!(published(&[0_u8; 300][..]), too_large);
        assert_eq!(published(format_args!("{:300}", 1)), too_large);
        assert_eq!(published(Flat { rest: () }), Err(ValueError::Unsupported));
        assert_eq!(received::<Flat>(b"\x01\0"), Err(ValueError::Unsupported));
        assert_eq!(received::<bool>(b"on"), Err(ValueError::OtherType));
        assert_eq!(received::<&str>(b"\x05ab"), Err(ValueError::OtherType));
        assert_eq!(received::<u8>(b"\x07\n"), Err(ValueError::TrailingBytes(1)));
    }
}
