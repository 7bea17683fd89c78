//! Implements `verify`: selects the uplinks, compares each Kafka cluster and archive with the log,
//! and sums up the results.
//!
//! Normally a running gateway does this on request. With `--adopt`, the CLI runs it directly on the
//! log of a stopped gateway.

mod archive;

use std::time::Duration;

use base::background;
use cloud_sync::verify::{Counts, Problem, Progress, Selection, Verified};
use edge_site::{CENTRAL, Cursor, LossCause, Site};
use host::failure::Failure;
use host::nearest::suggest;
use serde::{Deserialize, Serialize};
use smol::lock::Semaphore;
use smol::stream::{self, Stream};

use crate::check::choose;
use crate::uplinks::UplinkConfig;

/// The number of progress lines buffered for a slow client. Further lines are dropped.
const LINES_MAX: usize = 64;
/// How long a log that was just opened may take to get ready.
const READY_WAIT_MAX: Duration = Duration::from_secs(60);

/// Allows one verification at a time, to bound memory use.
static RUNNING: Semaphore = Semaphore::new(1);

/// The records to verify.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyRequest {
    /// One topic. `None` means all that are forwarded.
    pub topic: Option<String>,
    /// One uplink. `None` means all.
    pub uplink: Option<String>,
    /// The wall-clock time at which the period begins.
    pub since_ms: i64,
}

/// One line of the gateway's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyLine {
    /// The progress of the named uplink.
    Progress(String, Progress),
    /// The last line.
    Done(Verification),
}

/// The result for all uplinks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// Whether everything was compared, and nothing is missing or duplicated.
    pub ok: bool,
    /// The wall-clock time at which the period begins.
    pub since_ms: i64,
    /// The sums over all uplinks.
    #[serde(flatten)]
    pub counts: Counts,
    /// The uplinks to Kafka, and the archives.
    pub uplinks: Vec<VerifiedUplink>,
    /// The names of the MQTT and HTTP uplinks, which cannot be read back.
    pub not_readable: Vec<String>,
}

/// The result for one uplink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedUplink {
    /// The uplink's name.
    pub name: String,
    /// The findings; empty if there is a problem.
    #[serde(flatten)]
    pub verified: Verified,
    /// The number of messages that the ledger shows as deleted during the period, before the uplink
    /// had sent them.
    #[serde(default)]
    pub dropped: u64,
    /// Whether other sites may write to the same topics, because their names lack `{site}`.
    #[serde(default)]
    pub may_share_topics: bool,
    /// The reason why nothing was compared.
    pub problem: Option<Problem>,
}

impl VerifiedUplink {
    /// Whether every record was compared.
    pub fn is_complete(&self) -> bool {
        let Verified {
            counts, partitions, ..
        } = &self.verified;
        let has_problem =
            self.problem.is_some() || partitions.iter().any(|it| it.problem.is_some());
        !has_problem && counts.not_compared == 0
    }
}

/// A validated verification request that is ready to run.
pub struct Verifier {
    site: Site,
    uplinks: Vec<UplinkConfig>,
    selection: Selection,
}

impl Verifier {
    /// Validates the request, and selects the uplinks to verify.
    pub fn new(
        site: &Site,
        uplinks: &[UplinkConfig],
        request: VerifyRequest,
    ) -> Result<Self, Failure> {
        let mut uplinks = choose(uplinks, request.uplink.as_deref())?;
        if let Some(topic) = &request.topic {
            retain_forwarding(site, &mut uplinks, topic)?;
        }
        if let Some(first) = uplinks.first()
            && uplinks
                .iter()
                .all(|it| it.kafka().is_none() && it.archive().is_none())
        {
            let name = first.name();
            let server = first.mqtt().map_or("an HTTP server", |_| "an MQTT broker");
            let text = format!("{server} keeps no log that could be read back: {name}");
            return Err(Failure::refused(text)
                .fix("to see what the server has not acknowledged yet: edge-broker status")
                .fix(format!(
                    "to try the connection: edge-broker uplink check {name}"
                )));
        }
        let mut selection = Selection::default();
        (selection.topic, selection.since_ms) = (request.topic, request.since_ms);
        let site = site.clone();
        Ok(Self {
            site,
            uplinks,
            selection,
        })
    }

    /// Makes the verifier also mark the waiting records that it finds as forwarded. The log must
    /// have been opened only for this purpose.
    pub async fn adopting(mut self) -> Result<Self, Failure> {
        if self.site.members().list.len() > 1 {
            return Err(Failure::refused(
                "--adopt is for a single gateway, and this is one of a site",
            )
            .fix("start it: it copies the log and the forwarded offsets from the others"));
        }
        let ready = async {
            uplink::leadership::gained(&self.site).await;
            for uplink in &self.uplinks {
                let cursor = self.site.cursor(uplink.name());
                cursor.ready().await;
                cursor.plans().await.ok()?;
            }
            Some(())
        };
        if base::within(READY_WAIT_MAX, ready)
            .await
            .flatten()
            .is_none()
        {
            let fix = "check that the disk takes writes and has free space";
            return Err(Failure::io("the log cannot be written").fix(fix));
        }
        self.selection.adopt = true;
        Ok(self)
    }

    /// Verifies one uplink after the other.
    pub async fn run(self, progress: &(dyn Fn(&str, Progress) + Sync)) -> Verification {
        let mut all = Verification {
            since_ms: self.selection.since_ms,
            ..Verification::default()
        };
        for uplink in &self.uplinks {
            let name = uplink.name().to_owned();
            let (cursor, on_progress) = (self.site.cursor(&name), |update| progress(&name, update));
            let (site, selection) = (&self.site, &self.selection);
            let outcome = if let Some(config) = uplink.kafka() {
                cloud_sync::verify::verify(config, site, &cursor, selection, &on_progress).await
            } else if let Some(config) = uplink.archive() {
                Box::pin(archive::verify(
                    config,
                    site,
                    &cursor,
                    selection,
                    &on_progress,
                ))
                .await
            } else {
                all.not_readable.push(name);
                continue;
            };
            let problem = outcome.as_ref().err().cloned();
            let verified = outcome.unwrap_or_default();
            all.counts += verified.counts;
            all.uplinks.push(VerifiedUplink {
                name,
                verified,
                dropped: self.dropped(&cursor).await,
                may_share_topics: uplink
                    .kafka()
                    .is_some_and(|it| !it.topic.contains("{site}")),
                problem,
            });
        }
        let is_complete = all.uplinks.iter().all(VerifiedUplink::is_complete);
        all.ok = is_complete && all.counts.missing + all.counts.twice == 0;
        all
    }

    /// Counts the messages that no comparison can find, because both sides lack them.
    async fn dropped(&self, cursor: &Cursor) -> u64 {
        let mut ledger = self.site.status().await.ledger;
        if cursor.name() != CENTRAL {
            let mut cursors = self.site.cursors().into_iter();
            let own = cursors.find(|it| it.name == cursor.name());
            ledger = own.map(|it| it.ledger).unwrap_or_default();
        }
        let (table, selection) = (self.site.topics(), &self.selection);
        ledger.retain(|entry| {
            matches!(entry.cause, LossCause::StorageFull | LossCause::Retention)
                && entry.last_ms >= selection.since_ms
                && selection.topic.iter().all(|it| *it == entry.topic_name)
                && table
                    .get(&entry.topic_name)
                    .is_some_and(|it| cursor.takes(it))
        });
        ledger.iter().map(|entry| entry.count).sum()
    }

    /// Starts the verification and streams its output. Dropping the stream cancels it.
    pub(crate) fn lines(self) -> Result<impl Stream<Item = VerifyLine> + Send, Failure> {
        let permit = RUNNING.try_acquire().ok_or_else(|| {
            Failure::refused("another verify is running").fix("wait until it ends, or stop it")
        })?;
        let (sender, lines) = smol::channel::bounded(LINES_MAX);
        let task = background::spawn(async move {
            let on_progress = |name: &str, update| {
                let _ = sender.try_send(VerifyLine::Progress(name.to_owned(), update));
            };
            let done = Box::pin(self.run(&on_progress)).await;
            drop(permit);
            let _ = sender.send(VerifyLine::Done(done)).await;
        });
        Ok(stream::unfold((lines, task), |(lines, task)| async move {
            Some((lines.recv().await.ok()?, (lines, task)))
        }))
    }
}

/// Retains only the uplinks that forward the topic `name`. Fails if there are none.
fn retain_forwarding(
    site: &Site,
    uplinks: &mut Vec<UplinkConfig>,
    name: &str,
) -> Result<(), Failure> {
    let table = site.topics();
    let Some(topic) = table.get(name) else {
        let known = table.iter().filter(|it| !it.is_internal());
        let otherwise = "to see the topics: edge-broker topic list";
        let fix = suggest(name, known.map(|it| &*it.name), otherwise);
        return Err(Failure::refused(format!("no such topic: {name}")).fix(fix));
    };
    uplinks.retain(|uplink| site.cursor(uplink.name()).takes(topic));
    if uplinks.is_empty() {
        return Err(
            Failure::refused(format!("topic is not forwarded there: {name}"))
                .fix("to see which topics are forwarded: edge-broker topic list"),
        );
    }
    Ok(())
}
