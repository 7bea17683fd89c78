//! Collects the warnings that `site join` shows before it acts.
//!
//! A gateway that runs the site's MQTT uplink before it joins takes over the site's session at the
//! broker. It then receives commands that were meant for the site's devices. A join delivers no
//! earlier message to subscribers, so the operator has to know about these.

use std::collections::BTreeMap;

use edge_site::{OnDamage, Site, Unpacked};
use host::failure::Failure;
use host::table::counted;
use routes::{Kind, Origin, View};

use crate::App;
use crate::api::{JoinSite, JoinWarning};

/// Only the newest records of each partition are searched, so that a large log delays no join.
const RECORDS_MAX: i64 = 10_000;
/// The maximum number of reads of one search.
const READS_MAX: usize = 256;
const READ_BYTES: usize = 256 << 10;

/// Returns what this join would mean for clients.
pub async fn preview(app: &App, request: &JoinSite) -> Result<Vec<JoinWarning>, Failure> {
    let mut warnings = app.membership.preview_join(request).await?;
    // The log of a former member holds what the site itself has received.
    if app.site.members().list.len() < 2 {
        warnings.extend(incoming_warning(app).await);
    }
    Ok(warnings)
}

async fn incoming_warning(app: &App) -> Option<JoinWarning> {
    let counts = count_incoming(&app.site).await;
    if let Some((topic, _)) = counts.iter().max_by_key(|(_, count)| **count) {
        return Some(JoinWarning {
            text: format!(
                "at least {} came in through this gateway's MQTT uplink; the join discards them \
                 for MQTT subscribers, so devices at the other gateways never get them",
                counted(counts.values().sum(), "message")
            ),
            fix: format!(
                "after the join, send the commands again that still matter; to see them before \
                 it: edge-broker tail {topic} --from-beginning -e"
            ),
        });
    }
    let uplinks = app.uplinks.configs();
    let receiving = uplinks
        .iter()
        .find(|it| it.mqtt().is_some_and(|mqtt| !mqtt.r#in.is_empty()))?;
    Some(JoinWarning {
        text: format!(
            "uplink {} has an in line; the site's subscribers never get the messages that it \
             receives before the join is complete",
            receiving.name()
        ),
        fix: "take that [[uplink]] out of this gateway's file, run edge-broker reload, and put it \
              back after the join"
            .to_owned(),
    })
}

/// Counts the recent messages that have come in through MQTT uplinks, by their topic.
async fn count_incoming(site: &Site) -> BTreeMap<String, u64> {
    let topics = site.topics();
    let mut partitions = Vec::new();
    for topic in topics.iter().filter(|topic| !topic.is_internal()) {
        partitions
            .extend((0..topic.partitions).map(|number| (&topic.name, topic.partition(number))));
    }
    let mut counts = BTreeMap::new();
    let mut reads = 0;
    for (name, partition) in partitions {
        let Some(marks) = site.marks(partition) else {
            continue;
        };
        let reader = site.partition_reader(partition, OnDamage::Skip);
        let end = marks.committed_end;
        let mut offset = marks.start.max(end - RECORDS_MAX);
        while offset < end && reads < READS_MAX {
            reads += 1;
            // The count is a lower bound, so a failed read need not prevent the join.
            let Ok(piece) = reader.read(offset..end, READ_BYTES).await else {
                break;
            };
            for batch in piece.batches.iter().filter(|batch| !batch.is_of_client()) {
                for (_, record) in Unpacked::new(batch, offset).records() {
                    if record.is_ok_and(|it| is_incoming(&View::of_own(it))) {
                        *counts.entry(name.to_string()).or_default() += 1;
                    }
                }
            }
            offset = piece.offsets.end;
        }
    }
    counts
}

fn is_incoming(view: &View<'_>) -> bool {
    view.kind() == Kind::Published && view.origin() == Origin::Uplink
}
