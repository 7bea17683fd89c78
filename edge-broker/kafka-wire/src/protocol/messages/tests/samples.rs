//! The messages written by hand, with every field of their version filled from a seed.

use super::*;
use crate::protocol::{KafkaString, KafkaUuid};

/// Draws fields; `since` and `until` leave out what a version does not have.
pub(super) struct Sampler {
    version: i16,
    rng: fastrand::Rng,
}

/// A message that can be drawn.
pub(super) trait Sample {
    fn sample(s: &mut Sampler) -> Self;
}

impl Sampler {
    pub(super) fn new(version: i16, seed: u64) -> Self {
        Self {
            version,
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    fn since<T: Default>(&mut self, version: i16, draw: impl FnOnce(&mut Self) -> T) -> T {
        self.since_else(version, T::default(), draw)
    }

    fn since_else<T>(&mut self, version: i16, absent: T, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.version >= version {
            draw(self)
        } else {
            absent
        }
    }

    fn until<T: Default>(&mut self, version: i16, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.version <= version {
            draw(self)
        } else {
            T::default()
        }
    }

    fn list<T>(&mut self, mut draw: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.rng.usize(..4)).map(|_| draw(self)).collect()
    }

    fn option<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if self.rng.bool() {
            Some(draw(self))
        } else {
            None
        }
    }

    fn string(&mut self) -> KafkaString {
        let long = if self.rng.u8(..20) == 0 { 200 } else { 6 };
        let letters = self.rng.usize(..long);
        let text: String = (0..letters).map(|_| self.rng.alphanumeric()).collect();
        KafkaString::from(text + self.rng.choice(["", "-ü", "/°C"]).unwrap())
    }

    fn some_string(&mut self) -> Option<KafkaString> {
        self.option(Self::string)
    }

    fn bytes(&mut self) -> Bytes {
        let length = self.rng.usize(..300);
        std::iter::repeat_with(|| self.rng.u8(..))
            .take(length)
            .collect()
    }

    fn uuid(&mut self) -> KafkaUuid {
        KafkaUuid::from_parts(self.rng.u64(..), self.rng.u64(..))
    }

    fn i16(&mut self) -> i16 {
        self.rng.i16(..)
    }

    fn i32(&mut self) -> i32 {
        self.rng.i32(..)
    }

    fn i64(&mut self) -> i64 {
        self.rng.i64(..)
    }
}

impl Sample for ProduceRequest {
    fn sample(s: &mut Sampler) -> Self {
        let partition = |s: &mut Sampler| PartitionProduceData {
            index: s.i32(),
            records: s.option(Sampler::bytes),
            producer: None,
        };
        let topic = |s: &mut Sampler| TopicProduceData {
            name: s.until(12, Sampler::string),
            topic_id: s.since(13, Sampler::uuid),
            partition_data: s.list(partition),
        };
        Self {
            transactional_id: s.some_string(),
            acks: s.i16(),
            timeout_ms: s.i32(),
            topic_data: s.list(topic),
        }
    }
}

impl Sample for FetchResponse {
    fn sample(s: &mut Sampler) -> Self {
        let topic = |s: &mut Sampler| FetchableTopicResponse {
            topic: s.until(12, Sampler::string),
            topic_id: s.since(13, Sampler::uuid),
            partitions: s.list(fetched_partition),
        };
        let endpoint = |s: &mut Sampler| FetchNodeEndpoint {
            node_id: s.i32(),
            host: s.string(),
            port: s.i32(),
            rack: s.some_string(),
        };
        Self {
            throttle_time_ms: s.i32(),
            error_code: s.since(7, Sampler::i16),
            session_id: s.since(7, Sampler::i32),
            responses: s.list(topic),
            node_endpoints: s.since(16, |s| s.list(endpoint)),
        }
    }
}

fn fetched_partition(s: &mut Sampler) -> PartitionData {
    let aborted = |s: &mut Sampler| AbortedTransaction {
        producer_id: s.i64(),
        first_offset: s.i64(),
    };
    let leader = |s: &mut Sampler| CurrentLeader {
        leader_id: s.i32(),
        leader_epoch: s.i32(),
    };
    PartitionData {
        partition_index: s.i32(),
        error_code: s.i16(),
        high_watermark: s.i64(),
        last_stable_offset: s.i64(),
        log_start_offset: s.since_else(5, -1, Sampler::i64),
        current_leader: s.since(12, |s| s.option(leader)),
        aborted_transactions: s.option(|s| s.list(aborted)),
        preferred_read_replica: s.since_else(11, -1, Sampler::i32),
        records: s.option(Sampler::bytes),
    }
}
