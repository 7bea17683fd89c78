//! Plans a job from a resend request. The offsets are fixed at this point, so the job ends even if
//! new records keep arriving.

use edge_site::resend::{Abandoned, Cause, ResendState, Span, TrialPhase};
use edge_site::{Cursor, LETTERS, ReadError, Site, Topic};

use super::job::{Job, Part};
use crate::api::{ResendMode, ResendRequest, Resent};

/// Plans the uplink's next job.
pub async fn job(
    site: &Site,
    state: &ResendState,
    request: &ResendRequest,
) -> Result<Job, ReadError> {
    let mode = request.mode.unwrap_or_default();
    let cursor = site.cursor(&request.uplink);
    let (topics, named_topic) = (site.topics(), request.topic.as_ref());
    let mut parts = Vec::new();
    for topic in topics.iter() {
        let is_named = named_topic.is_none_or(|name| **name == *topic.name);
        match mode {
            ResendMode::DeadLetters if *topic.name == *LETTERS => {
                parts.push(whole_topic_part(site, topic))
            }
            ResendMode::DeadLetters => {}
            _ if !is_named || !cursor.takes(topic) => {}
            ResendMode::Missing => {
                parts.push(forwarded_part(site, &cursor, topic, request.since_ms).await?)
            }
            ResendMode::Since => {
                let mut part = forwarded_part(site, &cursor, topic, request.since_ms).await?;
                for entry in abandoned_for(site, state, &cursor, topic).await? {
                    if covers(site, topic, &part, &entry) {
                        part.settles.push(entry.number);
                    }
                }
                parts.push(part);
            }
            ResendMode::Abandoned | ResendMode::Trial => {
                for entry in abandoned_for(site, state, &cursor, topic).await? {
                    if (entry.cause == Cause::Trial) == (mode == ResendMode::Trial) {
                        parts.push(Part {
                            topic: entry.topic,
                            spans: entry.spans,
                            only: entry.only,
                            except: entry.except,
                            settles: vec![entry.number],
                            ..Part::default()
                        });
                    }
                }
            }
        }
    }
    for part in &mut parts {
        part.spans.retain(|span| span.from < span.to);
    }
    let last = Job::of(state, &request.uplink);
    let mut job = Job {
        revision: last.revision,
        report: Resent {
            uplink: request.uplink.clone(),
            job: last.report.job + 1,
            mode,
            topic: request.topic.clone(),
            since_ms: request.since_ms,
            dry_run: request.dry_run,
            force: request.force,
            ..Resent::default()
        },
        previous: last.report,
        settled_letters: last.settled_letters,
        is_of_trial: state.selections.trial == TrialPhase::On,
        parts,
        ..Job::default()
    };
    job.offsets = job.offsets_left();
    Ok(job)
}

/// A part that covers all of a single-partition topic.
fn whole_topic_part(site: &Site, topic: &Topic) -> Part {
    let span = site.marks(topic.partition(0)).map(|marks| Span {
        partition: 0,
        from: marks.start,
        to: marks.stable_end,
    });
    Part {
        topic: topic.id,
        spans: span.into_iter().collect(),
        ..Part::default()
    }
}

/// A part that covers the offsets from `since_ms` on, up to the cursor. That includes those from
/// before the uplink was added.
async fn forwarded_part(
    site: &Site,
    cursor: &Cursor,
    topic: &Topic,
    since_ms: Option<i64>,
) -> Result<Part, ReadError> {
    let mut part = Part {
        topic: topic.id,
        is_whole: true,
        ..Part::default()
    };
    for partition in 0..topic.partitions {
        let tp = topic.partition(partition);
        let marks = cursor.marks(tp).ok_or(ReadError::UnknownTopic)?;
        let to = marks.forwarded.unwrap_or(marks.start);
        let from = match since_ms {
            Some(ms) => site.offset_for_timestamp(tp, ms).await?.unwrap_or(to),
            None => marks.start,
        };
        part.is_whole &= from <= marks.start;
        part.spans.push(Span {
            partition,
            from,
            to,
        });
    }
    Ok(part)
}

/// The abandoned records of a topic that an uplink can send: its own, and those that were waiting
/// for a removed `central` before this uplink began.
async fn abandoned_for(
    site: &Site,
    state: &ResendState,
    cursor: &Cursor,
    topic: &Topic,
) -> Result<Vec<Abandoned>, ReadError> {
    let mut all = Vec::new();
    for entry in &state.abandoned {
        if entry.topic != topic.id || entry.is_on_trial {
            continue;
        }
        let mut entry = entry.clone();
        if entry.cause == Cause::Removed {
            for span in &mut entry.spans {
                let name = cursor.name().to_owned();
                let tp = topic.partition(span.partition);
                let origin = site.ask(move |state| state.cursor_origin(&name, tp)).await;
                span.to = span.to.min(origin.map_err(|_| ReadError::Stopping)?);
            }
            all.push(entry);
        } else if entry.uplink == cursor.name() {
            all.push(entry);
        }
    }
    Ok(all)
}

/// Whether `part` includes all records of `abandoned` that are still in the log. Both have one span
/// per partition.
fn covers(site: &Site, topic: &Topic, part: &Part, abandoned: &Abandoned) -> bool {
    abandoned.spans.iter().zip(&part.spans).all(|(span, sent)| {
        let marks = site.marks(topic.partition(span.partition));
        let from = span.from.max(marks.map_or(0, |marks| marks.start));
        from >= span.to || sent.from <= from && span.to <= sent.to
    })
}
