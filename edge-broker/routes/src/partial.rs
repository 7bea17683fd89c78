//! The mark of a window's row that does not stand for its whole period.

use bytes::Bytes;
use edge_site::Header;
use edge_site::headers::PARTIAL;

/// The value of the header, or MQTT user property, `edge-partial`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partial {
    /// The period may have other rows.
    Incomplete,
    /// The key has gone on to a later period, so the row is neither retained nor a last value.
    Late,
}

impl Partial {
    /// Reads the value of the header.
    pub fn of_value(value: &[u8]) -> Partial {
        match value {
            b"late" => Partial::Late,
            _ => Partial::Incomplete,
        }
    }

    /// The name and the value of the header.
    pub fn property(self) -> (Bytes, Bytes) {
        let value: &[u8] = match self {
            Partial::Incomplete => b"1",
            Partial::Late => b"late",
        };
        (Bytes::from_static(PARTIAL), Bytes::from_static(value))
    }

    /// The header for a row that is written to a topic of the log.
    pub fn header(self) -> Header {
        let (key, value) = self.property();
        let value = Some(value);
        Header { key, value }
    }
}
