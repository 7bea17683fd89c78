//! Invents messages of any kind without knowing their schema.
//!
//! The reader of `kafka-protocol` gets a buffer that makes up each value when it is asked for it.
//! Numbers stay small, because any of them may be a count. Where the reader refuses a value, such
//! as a null, the last few are drawn again.

use std::fmt::Debug;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut, TryGetError};
use fastrand::Rng;
use kafka_protocol::protocol::buf::ByteBuf;
use kafka_protocol::protocol::{Decodable, Encodable};

/// A message of the other library.
#[derive(Debug)]
pub(super) struct Invented {
    pub version: i16,
    pub seed: u64,
    pub bytes: Bytes,
    /// Its `Debug` form.
    fields: String,
}

pub(super) fn invent<M: Decodable + Encodable + Debug>(version: i16, seed: u64) -> Invented {
    let mut rng = Rng::with_seed(seed);
    let mut draws = Vec::new();
    for _ in 0..10_000 {
        let mut source = Inventing {
            rng: &mut rng,
            draws: &mut draws,
            used: 0,
        };
        let mut bytes = BytesMut::new();
        match M::decode(&mut source, version) {
            Ok(message)
                if is_allowed(&message, version) && message.encode(&mut bytes, version).is_ok() =>
            {
                let (bytes, fields) = (bytes.freeze(), format!("{message:?}"));
                return Invented {
                    version,
                    seed,
                    bytes,
                    fields,
                };
            }
            Ok(_) => draws.clear(),
            Err(_) => draws.truncate(draws.len().saturating_sub(rng.usize(1..5))),
        }
    }
    panic!("no message of version {version} from seed {seed}");
}

/// The other library takes these nulls also in older versions; Kafka and we do not.
const NULLABLE_SINCE: [(&str, &str, i16); 6] = [
    ("MetadataRequest", " topics: None", 1),
    ("MetadataRequest", " name: None", 10),
    ("MetadataResponse", " name: None", 12),
    ("OffsetFetchRequest", " topics: None", 2),
    ("JoinGroupResponse", " protocol_name: None", 7),
    ("DeleteTopicsResponse", " name: None", 6),
];

fn is_allowed(message: &impl Debug, version: i16) -> bool {
    let fields = format!("{message:?}");
    NULLABLE_SINCE.iter().all(|(name, null, since)| {
        version >= *since || !fields.starts_with(name) || !fields.contains(null)
    })
}

impl Invented {
    /// Its names and values must stand in `ours` in the same order; ours may have newer fields.
    pub fn assert_fields_in(&self, ours: &str) {
        let mut rest = words(ours);
        for word in words(&self.fields) {
            assert!(
                rest.any(|own| own == word),
                "{word}: {ours} is not {self:?}"
            );
        }
    }
}

/// The names of fields and their values, without the names of types.
fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_')
        .map(|word| word.replace('_', ""))
        .filter(|word| word.starts_with(|c: char| !c.is_uppercase()))
}

struct Inventing<'a> {
    rng: &'a mut Rng,
    /// The values of the attempt before, which are given again.
    draws: &'a mut Vec<u64>,
    used: usize,
}

impl Inventing<'_> {
    fn draw(&mut self) -> Rng {
        if self.used == self.draws.len() {
            self.draws.push(self.rng.u64(..));
        }
        self.used += 1;
        Rng::with_seed(self.draws[self.used - 1])
    }
}

impl Buf for Inventing<'_> {
    fn remaining(&self) -> usize {
        usize::MAX
    }

    fn chunk(&self) -> &[u8] {
        unreachable!("the reader asks for values")
    }

    fn advance(&mut self, _: usize) {
        unreachable!("the reader asks for values")
    }

    /// A truth value or a varint.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        Ok(self.draw().choice([0, 0, 1, 2, 2, 3]).unwrap())
    }

    fn try_get_i8(&mut self) -> Result<i8, TryGetError> {
        Ok(self.draw().i8(..))
    }

    fn try_get_i16(&mut self) -> Result<i16, TryGetError> {
        Ok(self.draw().i16(-1..8))
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        Ok(self.draw().i32(-1..4))
    }

    fn try_get_i64(&mut self) -> Result<i64, TryGetError> {
        Ok(self.draw().i64(..))
    }

    fn try_get_f64(&mut self) -> Result<f64, TryGetError> {
        Ok(self.draw().f64() * 1e6)
    }

    /// An id.
    fn try_copy_to_slice(&mut self, to: &mut [u8]) -> Result<(), TryGetError> {
        self.draw().fill(to);
        Ok(())
    }
}

impl ByteBuf for Inventing<'_> {
    fn peek_bytes(&mut self, _: Range<usize>) -> Bytes {
        unreachable!("the reader asks for values")
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        let mut rng = self.draw();
        (0..size).map(|_| rng.u8(b'a'..=b'z')).collect()
    }
}
