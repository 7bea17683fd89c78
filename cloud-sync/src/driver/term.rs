//! Starts and ends the terms in which this gateway forwards, and writes the forwarder's batch plans
//! to the site's log.

use std::{collections::HashMap, sync::Arc, time::Duration};

use edge_site::{CommittedPlans, CursorWatch, Held, PartitionPlan, PlanError, TopicPartition};
use smol::{channel::Sender, lock::Mutex as AsyncMutex};

use super::read_ahead::ReadAhead;
use super::{CloudSync, Driver, settings};
use crate::{
    control::ControlLink,
    event::Event,
    forwarder::{
        Forwarder,
        types::{Cause, PerhapsTwice, Plan, PlanWrite},
    },
    mapping::TopicTemplate,
    packing::PackThread,
};

/// The minimum interval between checks for new commits.
const SCAN_PAUSE: Duration = Duration::from_millis(5);

impl Driver {
    /// Starts a term from the plans that earlier ones have committed.
    pub(super) fn new(shared: Arc<CloudSync>, committed: &CommittedPlans) -> Driver {
        let (site, config) = (&shared.shell.site, &shared.config);
        let mut driver = Driver {
            site: site.clone(),
            cursor: shared.shell.cursor.clone(),
            term: Some(committed.term),
            memory: Held::of(site.memory().forwarder()),
            site_name: site.name(),
            template: TopicTemplate::parse(&config.topic).ok(),
            dialer: Arc::new(shared.dialer.clone()),
            control: Arc::new(AsyncMutex::new(ControlLink::new(&config.bootstrap))),
            query: None,
            links: HashMap::new(),
            topics: None,
            progress: HashMap::new(),
            lost: Vec::new(),
            read_ahead: Arc::new(AsyncMutex::new(ReadAhead::new(site))),
            packer: PackThread::start(config.compression).ok(),
            tasks: Vec::new(),
            shared,
        };
        driver.begin_term(committed);
        driver
    }

    fn begin_term(&mut self, committed: &CommittedPlans) {
        let plans = committed.plans.iter().filter_map(|(tp, stored)| {
            let plan = Plan::from_bytes(&stored.bytes);
            if plan.is_none() {
                self.count_unreadable(*tp, stored);
            }
            Some((*tp, plan?))
        });
        self.shared.core().handle_plans(plans, self.shared.now());
        let mut watch = self.cursor.watch();
        self.apply_changes(watch.take());
        self.spawn(send_changes(watch, self.shared.events.clone()));
    }

    /// Counts the batches of an unreadable plan as possible duplicates. They are sent again
    /// although central may have them.
    fn count_unreadable(&self, tp: TopicPartition, stored: &PartitionPlan) {
        let (topics, shared) = (self.site.topics(), &self.shared);
        let forwarded_to = self.cursor.marks(tp).and_then(|marks| marks.forwarded);
        let (Some(topic), Some(forwarded_to)) = (topics.by_id(tp.topic), forwarded_to) else {
            return;
        };
        let open = stored
            .batches
            .iter()
            .filter(|(_, next)| *next > forwarded_to);
        let mut end = None;
        for offsets in open.map(|&(from, next)| from.max(forwarded_to)..next) {
            let records = PerhapsTwice {
                records: (offsets.end - offsets.start) as u64,
                cause: Cause::PlanUnreadable,
                continues: end.replace(offsets.end) == Some(offsets.start),
                offsets,
            };
            let partition_name = format!("{}[{}]", topic.name, tp.partition);
            base::lock(&shared.perhaps_twice).add(
                &shared.shell.label,
                partition_name,
                records,
                shared.now(),
            );
        }
    }

    /// Whether this gateway still leads in the same term. After a new election, another gateway may
    /// have changed the plans.
    pub(super) fn leads(&self) -> bool {
        let lead = self.site.lead();
        lead.is_here && self.term == Some(lead.term)
    }

    /// Ends the term. All links are closed, even with requests in flight.
    pub(super) fn end_term(self) {
        let settings = settings(&self.shared.shell.label, &self.shared.config);
        *self.shared.core() = Forwarder::new(settings, fastrand::u64(..), self.shared.now());
        if !self.site.lead().is_here {
            log::info!("another gateway leads the site and forwards from now on");
        }
    }

    /// Commits plans together with the forwarded offsets of their partitions.
    pub(super) fn write_plans(&mut self, write: &PlanWrite) {
        let Some(term) = self.term else {
            return;
        };
        self.store_losses();
        let marks = write.plans.iter().map(|(tp, plan)| (*tp, plan.mark));
        let plans = write.plans.iter().map(|(tp, plan)| (*tp, stored(plan)));
        let written = self
            .cursor
            .plan(term, marks.collect(), plans.collect(), write.is_urgent);
        let (number, events) = (write.number, self.shared.events.clone());
        self.spawn(async move {
            let event = match written.await {
                Ok(()) => Event::Planned(number, Ok(())),
                Err(PlanError::NoWrites) => Event::Planned(number, Err(Cause::NoWrites)),
                Err(PlanError::UnknownCursor) => Event::Planned(number, Err(Cause::UnknownCursor)),
                Err(PlanError::TooLarge) => Event::Planned(number, Err(Cause::PlanTooLarge)),
                // The next start sends the batches.
                Err(PlanError::Stopping) => return,
                Err(_) => Event::Deposed,
            };
            let _ = events.send(event).await;
        });
    }
}

/// Converts a plan to its stored form. Returns `None` if it holds nothing but the forwarded offset.
fn stored(plan: &Plan) -> Option<PartitionPlan> {
    let batches = plan.batches().map(|offsets| (offsets.start, offsets.end));
    (!plan.is_empty()).then(|| PartitionPlan::new(batches.collect(), plan.to_bytes().into()))
}

/// Sends committed changes to the main loop, at most once per `SCAN_PAUSE`.
async fn send_changes(mut watch: CursorWatch, events: Sender<Event>) {
    loop {
        watch.changed().await;
        if events.send(Event::Committed(watch.take())).await.is_err() {
            return;
        }
        smol::Timer::after(SCAN_PAUSE).await;
    }
}
