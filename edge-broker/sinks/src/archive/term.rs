//! Executes the archive writer's actions while this gateway is the leader.

use std::sync::Arc;
use std::time::Duration;

use base::background;
use edge_site::{CommittedPlans, PartitionPlan, PlanError, TopicPartition};
use smol::Timer;
use smol::future::FutureExt;
use uplink::Ms;

use super::Archive;
use super::object::Builder;
use super::writer::{Action, Built, Plan, Writer};
use crate::Sink;
use crate::schedule::{Span, Unread};

const INDEX_PAUSE: Duration = Duration::from_secs(5);
const FOLDER_PROBE_MS: Ms = 10_000;

/// Runs until the uplink is stopped or the leader's term ends.
pub(super) async fn run(archive: Arc<Archive>, committed: CommittedPlans) {
    write(&archive, &committed)
        .or(watch_flushes(&archive))
        .await;
}

async fn write(archive: &Archive, committed: &CommittedPlans) {
    let Archive {
        sink, store, index, ..
    } = archive;
    let mut writer = Writer::new(
        sink.site().name(),
        plans_of(sink, committed),
        fastrand::u64(..),
    );
    let mut memory = edge_site::Held::of(sink.site().memory().forwarder());
    commit_serves_reads(archive, committed).await;
    while !(writer.is_idle() && sink.shell.is_stopping()) {
        let action = writer.poll(&sink.schedule(), sink.now());
        match action {
            Action::Probe => match store.probe().await {
                Ok(()) => sink.schedule().handle_probed(sink.now()),
                Err(fault) => sink.schedule().handle_fault(&fault, None, sink.now()),
            },
            Action::Build {
                span,
                bytes_max,
                awaits_clock,
            } => {
                let built = build(sink, span, bytes_max, awaits_clock).await;
                memory.set(built.as_ref().map_or(0, |built| built.body.len()));
                writer.handle_built(&mut sink.schedule(), span, built, sink.now());
            }
            Action::Plan { marks, plans } => {
                let stored = |(tp, plan): (_, Option<Plan>)| (tp, plan.map(|it| it.stored()));
                let is_urgent = plans.iter().any(|(_, plan)| plan.is_some());
                let plans = plans.into_iter().map(stored).collect();
                match (sink
                    .shell
                    .cursor
                    .plan(committed.term, marks, plans, is_urgent))
                .await
                {
                    Err(PlanError::OtherTerm | PlanError::Stopping) => return,
                    outcome => writer.handle_planned(outcome.is_ok()),
                }
            }
            Action::Put(name, body) => {
                let outcome = store.put(&name, body).await;
                memory.set(0);
                writer.handle_put(&mut sink.schedule(), outcome, sink.now());
            }
            Action::Stat(name) => {
                let found = store.stat(&name).await;
                writer.handle_stat(&mut sink.schedule(), found, sink.now());
            }
            Action::Index(names) => {
                let added = index.add(sink.name(), store.id(), &names).await;
                let warn = |why: &String| {
                    log::warn!("the index of the archive cannot be updated yet: {why}")
                };
                let is_stored = added.inspect_err(warn).is_ok();
                writer.handle_indexed(&mut sink.schedule(), is_stored, sink.now());
            }
            Action::PerhapsTwice(records, cause) => sink.count_perhaps_twice(records, cause),
            Action::Wait(until) if archive.config.is_folder => wait_for_folder(sink, until).await,
            Action::Wait(until) => sink.wait(until, store.closes()).await,
        }
        sink.record_progress();
        smol::future::yield_now().await;
    }
}

/// A folder has no connection whose end would show that it is gone, so it is looked at regularly.
async fn wait_for_folder(sink: &Sink, until: Option<Ms>) {
    let look_at = (sink.now() / FOLDER_PROBE_MS + 1) * FOLDER_PROBE_MS;
    let until = until.map_or(look_at, |until| until.min(look_at));
    sink.wait(Some(until), None).await;
    if sink.now() >= look_at {
        sink.schedule().request_probe();
    }
}

fn plans_of(sink: &Sink, committed: &CommittedPlans) -> Vec<Plan> {
    let read = |(tp, stored): (&TopicPartition, &PartitionPlan)| {
        let plan = Plan::of(stored);
        if plan.is_none() && *tp != PartitionPlan::OF_CURSOR {
            let records = stored.batches.iter();
            let records = records.map(|(from, next)| uplink::records_between(*from, *next));
            sink.count_perhaps_twice(records.sum(), "a later version has planned an object");
        }
        plan
    };
    committed.plans.iter().filter_map(read).collect()
}

/// Commits whether this archive serves reads, so that the ledger knows whether consumers can still
/// read the records that leave the log.
async fn commit_serves_reads(archive: &Archive, committed: &CommittedPlans) {
    let wanted = (archive.config.archive.serve_reads).then_some(PartitionPlan::SERVES_READS);
    if committed.plans.get(&PartitionPlan::OF_CURSOR) != wanted.as_ref() {
        let (cursor, plans) = (
            &archive.sink.shell.cursor,
            vec![(PartitionPlan::OF_CURSOR, wanted)],
        );
        // A failure is ignored, because the next term tries again.
        let _ = cursor.plan(committed.term, Vec::new(), plans, false).await;
    }
}

async fn build(
    sink: &Sink,
    span: Span,
    bytes_max: Option<usize>,
    awaits_clock: bool,
) -> Result<Built, Unread> {
    let builder = Builder::new(bytes_max);
    let (builder, part) = sink.source.read(span, awaits_clock, builder).await;
    let part = part?;
    let (latest_ms, body) = background::unblock(move || builder.finish()).await;
    Ok(Built {
        part,
        latest_ms,
        body,
    })
}

/// Watches the index topic for flush requests from other gateways, and acts on them. Never returns.
async fn watch_flushes(Archive { sink, index, .. }: &Archive) {
    let topic = loop {
        match index.topic().await {
            Ok(topic) => break topic,
            Err(_) => drop(Timer::after(INDEX_PAUSE).await),
        }
    };
    let mut watch = sink.site().watch_partitions(vec![topic.partition(0)]);
    let mut last_count = None;
    loop {
        let flushes = index.rows().await.map(|it| it.flushes(sink.name()));
        if let Ok(flushes) = flushes
            && last_count
                .replace(flushes)
                .is_some_and(|last_count| last_count < flushes)
        {
            sink.flush();
        }
        watch.changed().await;
    }
}
