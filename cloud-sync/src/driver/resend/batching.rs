//! Decides how many records go into the next batch, and interprets central's response. Does no I/O.

use edge_site::Compression;
use uplink::{
    Label,
    pace::Pace,
    resend::{Outcome, Stored},
};

use crate::{
    config::CentralConfig,
    forwarder::{
        outcome::{self, Outcome as Meaning, classify, transient_reason},
        types::{Ms, PartAnswer},
    },
};

/// The batch size and codec, adapted to the speed of the link and to what central accepts.
pub(super) struct Batching {
    pub codec: Compression,
    pace: Pace,
    bytes_max: usize,
    /// The maximum number of records per batch. A rejection lowers it, and each accepted batch
    /// doubles it.
    records_max: usize,
}

impl Batching {
    pub fn new(config: &CentralConfig) -> Self {
        let rate_limit = Some(config.bytes_per_s_max).filter(|rate| *rate > 0);
        Self {
            codec: config.compression,
            pace: Pace::default(),
            bytes_max: rate_limit.unwrap_or(u64::MAX).min(config.request_bytes_max) as usize,
            records_max: usize::MAX,
        }
    }

    /// Returns how many of the leading `records` go into the next batch, and their size in bytes.
    pub fn next(&self, records: &[Stored]) -> (usize, usize) {
        let bytes_max = self.pace.request_bytes_max().min(self.bytes_max);
        let mut bytes = 0;
        for (count, stored) in records.iter().enumerate() {
            let total = bytes + stored.record.bytes();
            if count > 0 && (count >= self.records_max || total > bytes_max) {
                return (count, bytes);
            }
            bytes = total;
        }
        (records.len(), bytes)
    }

    /// Records the round-trip time of a batch of size `bytes`. `None` means that the connection
    /// failed before the response arrived.
    pub fn handle_round_trip(&mut self, bytes: usize, round_trip_ms: Option<Ms>) {
        match round_trip_ms {
            Some(round_trip_ms) => self.pace.learn(bytes, round_trip_ms, 2 * self.bytes_max),
            None => self.pace.restart(),
        }
    }

    /// Interprets the response to a batch of `count` records, and returns the outcomes for a prefix
    /// of them. An empty result means that central stored nothing, and that the next batch will be
    /// smaller or use another codec. An error is not caused by any particular record.
    pub fn handle_answer(
        &mut self,
        answer: &PartAnswer,
        count: usize,
        (topic, partition): (&str, u32),
        label: &Label,
    ) -> Result<Vec<Outcome>, String> {
        let mut outcomes = Vec::new();
        match classify(answer, topic, label) {
            Meaning::Appended => {
                self.records_max = self.records_max.saturating_mul(2);
                outcomes.resize(count, Outcome::Delivered);
            }
            Meaning::Rejected(culprits) if culprits.iter().any(|it| (it.0 as usize) < count) => {
                let reason = |index| culprits.iter().find(|it| it.0 as usize == index);
                let leading = (0..count).map_while(reason);
                outcomes.extend(leading.map(|it| Outcome::Refused(it.1.clone())));
                if let Some(first @ 1..) = culprits.iter().map(|it| it.0 as usize).min() {
                    self.records_max = first;
                }
            }
            Meaning::Rejected(_) | Meaning::TooLarge if count > 1 => self.records_max = count / 2,
            Meaning::Rejected(_) | Meaning::TooLarge => {
                let code = outcome::name(answer.error_code);
                let detailed = answer
                    .error_message
                    .as_ref()
                    .map(|it| format!("{code}: {it}"));
                outcomes.push(Outcome::Refused(detailed.unwrap_or(code)));
            }
            Meaning::CodecRefused(why) => {
                self.codec = match self.codec {
                    Compression::None => return Err(why),
                    Compression::Gzip => Compression::None,
                    _ => Compression::Gzip,
                }
            }
            Meaning::Park(why) => return Err(why),
            _ => return Err(transient_reason(answer.error_code, topic, partition, None)),
        }
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forwarder::outcome::*;
    use uplink::resend::Outcome;

    /// Returns the outcomes of 20 records, given a function that answers each batch in place of the
    /// server.
    fn outcomes(server: impl Fn(&[u32], Compression) -> (i16, Vec<i32>)) -> Result<String, String> {
        let mut batching = Batching::new(&CentralConfig::default());
        let mut all = String::new();
        while all.len() < 20 {
            let batch = Vec::from_iter((all.len() as u32..20).take(batching.records_max));
            let (error_code, named) = server(&batch, batching.codec);
            let answer = PartAnswer {
                error_code,
                record_errors: named.into_iter().map(|index| (index, None)).collect(),
                ..PartAnswer::default()
            };
            let some = batching.handle_answer(&answer, batch.len(), ("t", 0), &Label::central())?;
            all.extend(
                some.iter()
                    .map(|it| if *it == Outcome::Delivered { '.' } else { 'x' }),
            );
        }
        Ok(all)
    }

    #[test]
    fn only_the_records_at_fault_are_refused_whether_central_names_them_or_not() {
        for (code, names) in [
            (INVALID_RECORD, 20),
            (INVALID_RECORD, 0),
            (MESSAGE_TOO_LARGE, 0),
        ] {
            let all = outcomes(|batch, _| {
                let bad = (0..).zip(batch).filter(|it| [0, 7, 8, 19].contains(it.1));
                let code = if bad.clone().count() > 0 { code } else { NONE };
                (code, bad.map(|it| it.0).take(names).collect())
            });
            assert_eq!(all.unwrap(), "x......xx..........x");
        }
    }

    #[test]
    fn codec_permission_and_broker_errors_refuse_no_record() {
        let plain = outcomes(|_, codec| match codec {
            Compression::None => (NONE, vec![]),
            _ => (UNSUPPORTED_COMPRESSION_TYPE, vec![]),
        });
        assert_eq!(plain.unwrap(), ".".repeat(20));
        for code in [
            TOPIC_AUTHORIZATION_FAILED,
            REQUEST_TIMED_OUT,
            UNSUPPORTED_COMPRESSION_TYPE,
        ] {
            assert!(outcomes(|_, _| (code, vec![])).is_err());
        }
    }
}
