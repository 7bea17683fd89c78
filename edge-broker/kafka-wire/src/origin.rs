//! The origin of a stored batch: a Kafka client wrote it, or the gateway built it.
//!
//! Readers trust the headers and time stamps of the gateway's own records, but not those of a
//! client. The gateway's batches are recognised by having no base sequence (-1). A client's batch
//! that has none is therefore stored with base sequence 0 and no producer id. KafkaJS and Sarama
//! send exactly that, so every reader accepts it.
//!
//! A stored batch of a client can also hold [`ClientMarks`], in three bits of the attributes that
//! Kafka does not use. They are removed before the batch goes to a consumer or to central.

use crate::RecordBatch;

const VERDICT_BITS: i16 = 0x3000;
const RULES_BIT: i16 = TopicRules::LastHeader as i16;

/// What the gateway that took a batch has decided about the copies of MQTT messages in it. Only
/// that gateway knows who sent the batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyVerdict {
    /// Nothing was decided, so the reader's setting applies.
    #[default]
    Open = 0,
    /// They are kept from MQTT.
    Withheld = 0x1000,
    /// They are published.
    Published = 0x2000,
}

/// The rules by which the records of a batch get their MQTT topics. A batch keeps those under which
/// it was stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopicRules {
    /// The first `mqtt.topic` counts, whatever the key is. Versions up to 0.9 know no others.
    #[default]
    FirstHeader = 0,
    /// The last `mqtt.topic` counts, and the key of a copy must not name another MQTT topic.
    LastHeader = 0x4000,
}

/// What the gateway that took the batch of a client has noted in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientMarks {
    /// Whether its copies of MQTT messages are published.
    pub verdict: CopyVerdict,
    /// How its MQTT topics are found.
    pub rules: TopicRules,
}

impl RecordBatch {
    /// Sets the marks. The bytes are copied only if those change and the bytes are shared.
    #[must_use]
    pub fn with_marks(self, marks: ClientMarks) -> Self {
        let before = self.header().attributes;
        let unmarked = before & !(VERDICT_BITS | RULES_BIT);
        let attributes = unmarked | marks.verdict as i16 | marks.rules as i16;
        if attributes == before {
            return self;
        }
        self.with_header(|header| header.attributes = attributes)
    }

    /// Its marks, which mean something only in the batch of a client.
    #[must_use]
    pub fn marks(&self) -> ClientMarks {
        let rules = match self.header().attributes & RULES_BIT {
            0 => TopicRules::FirstHeader,
            _ => TopicRules::LastHeader,
        };
        let verdict = self.copy_verdict();
        ClientMarks { verdict, rules }
    }

    /// Its marks, if a Kafka client wrote it.
    #[must_use]
    pub fn client_marks(&self) -> Option<ClientMarks> {
        self.is_of_client().then(|| self.marks())
    }

    /// The verdict on its copies of MQTT messages.
    #[must_use]
    pub fn copy_verdict(&self) -> CopyVerdict {
        let bits = self.header().attributes & VERDICT_BITS;
        let mut decided = [CopyVerdict::Withheld, CopyVerdict::Published].into_iter();
        decided
            .find(|it| *it as i16 == bits)
            .unwrap_or(CopyVerdict::Open)
    }

    /// Marks the batch as written by a Kafka client. Control batches and batches that already have
    /// a base sequence are returned unchanged.
    #[must_use]
    pub fn of_client(self) -> Self {
        let header = self.header();
        match self.is_of_client() || header.is_control() {
            true => self,
            false => self.with_producer(header.producer_id, header.producer_epoch, 0),
        }
    }

    /// Whether a Kafka client wrote its records.
    #[must_use]
    pub fn is_of_client(&self) -> bool {
        self.header().base_sequence >= 0
    }
}

#[cfg(test)]
mod tests {
    use crate::{BatchBuilder, Compression, Record};

    #[test]
    fn a_batch_without_a_producer_is_known_as_a_clients_once_it_is_marked() {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record::default());
        let own = builder.build(7, 0);
        assert!(!own.is_of_client());
        let marked = own.clone().of_client();
        assert!(marked.is_of_client());
        assert_eq!(marked.header().producer_id, -1);
        assert_eq!(marked.check_crc(), Ok(()));
        let idempotent = own.with_producer(3, 0, 41);
        assert_eq!(idempotent.clone().of_client(), idempotent);
    }
}
