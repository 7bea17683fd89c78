//! Resends records that the cursor has already passed, over the connection used for live
//! forwarding.

use std::sync::Arc;

use base::background;
use edge_site::Topic;
use uplink::resend::{Answer, Chunk, Compaction, Outcome, Resender, Setback};

use super::Http;
use super::poster::{self, REFUSALS_MAX};
use crate::source::Pushed;

pub(super) struct HttpResender {
    http: Arc<Http>,
    /// The current record limit per request. It halves with each refusal, and doubles with each
    /// acceptance.
    records: u64,
    /// The number of messages refused individually since the last accepted request.
    refusals: u32,
    may_arrive_late: bool,
}

impl HttpResender {
    pub fn new(http: Arc<Http>) -> HttpResender {
        HttpResender {
            records: http.layout.records_max(),
            refusals: 0,
            may_arrive_late: false,
            http,
        }
    }

    /// Posts the chunk's first records. Returns `None` if the caller must retry with the halved
    /// record limit.
    async fn post(&mut self, chunk: &Chunk) -> Result<Option<Vec<Outcome>>, Setback> {
        let sink = &self.http.sink;
        let bytes_max = sink.schedule().batch_bytes();
        let mut builder = self.http.builder(bytes_max, self.records);
        builder.begin(chunk.topic.partition(chunk.partition));
        let (source, owned) = (sink.source.clone(), chunk.clone());
        let built = background::unblock(move || {
            let pushed = source.encode_resend(&owned, &owned.records, &mut builder);
            (pushed, builder.finish())
        });
        let (pushed, body) = built.await;
        let count = pushed
            .iter()
            .filter(|it| **it != Pushed::WithoutFields)
            .count() as u64;
        let answer = match count {
            0 => poster::Answer::Accepted,
            _ => self.http.post(body).await,
        };
        self.may_arrive_late = matches!(&answer, poster::Answer::Failed(it) if it.may_arrive);
        let outcome = match answer {
            poster::Answer::Failed(fault) | poster::Answer::Error(fault) => {
                return Err(fault.into());
            }
            poster::Answer::Accepted => {
                self.records = (self.records * 2).min(self.http.layout.records_max());
                self.refusals = 0;
                Outcome::Delivered
            }
            poster::Answer::Refused { .. } if count > 1 => {
                self.records = count / 2;
                return Ok(None);
            }
            poster::Answer::Refused { server_message, .. } if self.refusals >= REFUSALS_MAX => {
                let why = format!("the server refuses every message: {server_message}");
                return Err(why.into());
            }
            poster::Answer::Refused { server_message, .. } => {
                self.refusals += 1;
                Outcome::Refused(server_message)
            }
        };
        let outcomes = pushed.iter().map(|pushed| match pushed {
            Pushed::WithoutFields => Outcome::Skipped,
            _ => outcome.clone(),
        });
        Ok(Some(outcomes.collect()))
    }
}

impl Resender for HttpResender {
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>> {
        Box::pin(async move {
            loop {
                if let Some(outcomes) = self.post(chunk).await? {
                    return Ok(outcomes);
                }
            }
        })
    }

    fn may_arrive_late(&self) -> bool {
        self.may_arrive_late
    }

    /// Compaction does not apply to InfluxDB, which keeps every value of a key under its timestamp.
    fn compaction<'a>(&'a mut self, topic: &'a Topic) -> Answer<'a, Compaction> {
        let is_on = topic.config.cleanup_policy.compacts() && !self.http.layout.is_influx();
        Box::pin(std::future::ready(Ok(Compaction { is_on, doubt: None })))
    }
}
