//! The scheduling pass, which decides which queries, connections, requests and reads to start next.
//!
//! A pass runs after every event. It examines only the partitions in the queues of
//! [`super::scheduler`], and serves high-priority links first. The partitions that use one link
//! form its *lane*.

use edge_site::TopicPartition;
use uplink::{pace::Pace, timeout::transit_ms};

use super::{
    Forwarder, Producer,
    link::{Link, LinkState},
    partition::Reading,
    plan::Gathered,
    scheduler::Need,
    types::{Class, LinkId, Ms, Output, Part, ProduceRequest, ReadRequest},
};

/// The maximum number of concurrent log reads, which all share one disk.
const READS_MAX: usize = 3;
/// The bounds on the size of one log read. Large reads use the disk efficiently and allow batches
/// to be merged.
const READ_BYTES_MIN: usize = 64 << 10;
const READ_BYTES_MAX: usize = 2 << 20;
/// A partition with fewer unread records is not worth reading together with others.
const BACKLOG_RECORDS_MIN: u64 = 64;
/// How many of the next partitions are considered for that.
const BESIDE_MAX: usize = 128;
/// How long a request waits for reads of other partitions, so that their batches can be included.
const GATHER_MS: Ms = 20;
/// The longest idle time that is credited to the token bucket.
const TOKEN_MS_MAX: Ms = 600_000;
/// How many batches may be skipped as too large for a request's remaining space before the request
/// is sent as it is.
const MISFITS_MAX: usize = 16;

impl Forwarder {
    /// Runs one pass, which fills `outputs` and sets the time of the next pass.
    pub(super) fn schedule(&mut self, now: Ms) {
        // Each step sees what the steps before it have changed.
        let steps: [fn(&mut Self, Ms); 6] = [
            Self::schedule_parked,
            |this, _| this.schedule_resumed(),
            Self::schedule_control,
            Self::schedule_letters,
            Self::schedule_clock,
            Self::schedule_lanes,
        ];
        self.update_scheduler(now);
        for step in steps {
            step(self, now);
            self.update_scheduler(now);
        }
        let topic_at = self.scheduler.parked.first().map(|(at, _)| *at);
        let partition_at = self.scheduler.first_time(None, Need::Timer);
        for at in topic_at.into_iter().chain(partition_at) {
            self.wake(at);
        }
    }

    fn schedule_letters(&mut self, _now: Ms) {
        for tp in self.scheduler.queue(None, Need::Letters) {
            let partition = self.partitions.get_mut(&tp);
            let Some(letters) = partition.and_then(|p| p.letters.as_mut()) else {
                continue;
            };
            self.last_number += 1;
            letters.asked = Some(self.last_number);
            self.outputs.push_back(Output::DeadLetter {
                tp,
                number: self.last_number,
                letters: letters.letters.clone(),
            });
        }
    }

    fn schedule_lanes(&mut self, now: Ms) {
        if self.scheduler.has(None, Need::Leader) {
            self.want_leaders(now);
        }
        let lanes = self.scheduler.lanes();
        let steps: [fn(&mut Self, LinkId, Ms); 5] = [
            Self::schedule_connect,
            Self::schedule_lingering,
            Self::schedule_inquiry,
            Self::schedule_requests,
            Self::schedule_reads,
        ];
        for step in steps {
            for id in &lanes {
                step(self, *id, now);
                self.update_scheduler(now);
            }
        }
        let mut gathered = Gathered::default();
        for id in lanes {
            self.gather_plans(id, &mut gathered);
        }
        self.schedule_plans(&gathered, now);
        if self.producer == Producer::Wanted {
            self.schedule_control(now);
        }
    }

    /// Schedules a link's connection. No link is dialled while no address responds, because the
    /// metadata query then serves as the probe.
    fn schedule_connect(&mut self, id: LinkId, now: Ms) {
        let link = self.links.entry(id).or_insert_with(|| Link::new(now));
        let LinkState::Down { not_before } = link.state else {
            return;
        };
        let is_due =
            self.scheduler.has(Some(id), Need::Connect) && !self.queries.is_cluster_unreachable();
        let Some(broker) = self.brokers.get(&id.node).filter(|_| is_due) else {
            return;
        };
        if not_before > now {
            return self.wake(not_before);
        }
        link.state = LinkState::Connecting;
        self.outputs.push_back(Output::Connect {
            link: id,
            host: broker.host.clone(),
            port: broker.port,
        });
    }

    /// Lets newly committed records linger so that they can be batched. All partitions of a link
    /// then become due together.
    fn schedule_lingering(&mut self, id: LinkId, now: Ms) {
        let is_enough = self.scheduler.sums(id).lingering_bytes >= self.request_bytes_max() as u64;
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        if !self.scheduler.has(Some(id), Need::Linger) {
            link.lingering_since = None;
            return;
        }
        let until = *link.lingering_since.get_or_insert(now) + self.settings.linger(id.class);
        if until > now && !is_enough {
            return self.wake(until);
        }
        link.lingering_since = None;
        for tp in self.scheduler.queue(Some(id), Need::Linger) {
            if let Some(partition) = self.partitions.get_mut(&tp) {
                partition.due = true;
            }
        }
        self.dirty = true;
    }

    fn schedule_reads(&mut self, id: LinkId, now: Ms) {
        let link = self.links.get(&id);
        if !link.is_some_and(|link| link.is_up() && link.drain_at <= now) {
            return;
        }
        let free = READS_MAX.saturating_sub(self.scheduler.queue(None, Need::Reading).count());
        let next: Vec<_> = self
            .scheduler
            .queue(Some(id), Need::Read)
            .take(free)
            .collect();
        let mut link_bytes = self.scheduler.sums(id).held_bytes;
        for tp in next {
            if link_bytes > 0 && self.held_bytes() >= self.settings.held_bytes_max {
                return;
            }
            link_bytes += self.read_partition(tp, now).unwrap_or(0);
        }
    }

    /// The partitions with a backlog that are read next, each with its offset. Returns `None` if
    /// the request is not itself for the next piece of a backlog.
    pub fn backlogs_beside(&self, request: &ReadRequest) -> Option<Vec<(TopicPartition, i64)>> {
        let backlog = |tp| {
            let partition = self.partitions.get(&tp)?;
            (partition.unread() >= BACKLOG_RECORDS_MIN).then_some((tp, partition.read_pos))
        };
        backlog(request.tp).filter(|_| request.planned_next.is_none())?;
        let lanes = self.scheduler.lanes().into_iter();
        let waiting = lanes.flat_map(|id| self.scheduler.queue(Some(id), Need::Read));
        let next = self.scheduler.queue(None, Need::Reading).chain(waiting);
        Some(next.take(BESIDE_MAX).filter_map(backlog).collect())
    }

    /// Requests a read for a partition if it needs one. Returns the read's size limit in bytes.
    fn read_partition(&mut self, tp: TopicPartition, now: Ms) -> Option<usize> {
        let topic = self.topics.get(&tp.topic)?;
        let batch_bytes_max = topic.batch_bytes_max().min(self.settings.message_bytes_max);
        let fallback_codec = topic.fallback_codec;
        let (batch_bytes, link_bytes_max) = self.batch_bytes(tp);
        let accepted_bytes_max = topic
            .accepted_bytes_max(now)
            .min(link_bytes_max.min(batch_bytes_max));
        let chunk_bytes_max = accepted_bytes_max.min(batch_bytes);
        let number = self.next_number();
        let partition = self.partitions.get_mut(&tp).filter(|p| p.may_read(now))?;
        let bytes_max = partition.estimate.stored_for(chunk_bytes_max);
        let bytes_max = bytes_max.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        let next_to_repack = partition
            .next_to_repack()
            .map(|chunk| (chunk.from, chunk.next));
        partition.reading = Some(Reading {
            number,
            bytes: bytes_max,
            batch_bytes_max,
            stale: false,
            is_repacking: next_to_repack.is_some(),
        });
        self.outputs.push_back(Output::Read(ReadRequest {
            number,
            tp,
            from: next_to_repack.map_or(partition.read_pos, |(from, _)| from),
            planned_next: next_to_repack.map(|(_, next)| next),
            bytes_max,
            chunk_bytes_max,
            batch_bytes_max,
            accepted_bytes_max,
            chunk_records_max: partition.chunk_records_max,
            decode_before: partition.decode_before,
            fallback_codec,
            skip: partition.skip.clone(),
        }));
        Some(bytes_max)
    }

    /// Returns the preferred and the maximum size of a multi-record batch, based on the speed of
    /// the partition's link.
    fn batch_bytes(&self, tp: TopicPartition) -> (usize, usize) {
        let class = self
            .topics
            .get(&tp.topic)
            .map_or(Class::Normal, |topic| topic.local.class);
        let leader = self.partitions.get(&tp).and_then(|p| p.leader);
        let link = Self::link_of(class, leader).and_then(|id| self.links.get(&id));
        let pace = link.map(|link| &link.pace);
        let preferred = pace.map_or(usize::MAX, Pace::batch_bytes);
        let max = pace.map_or(usize::MAX, Pace::request_bytes_max);
        (self.request_bytes_max().min(preferred), max)
    }

    fn schedule_requests(&mut self, id: LinkId, now: Ms) {
        if self.producer == Producer::Wanted {
            return;
        }
        while self.may_send(id, now) && self.scheduler.has(Some(id), Need::Send) {
            let link_max = self
                .links
                .get(&id)
                .map(|link| link.pace.request_bytes_max());
            let bytes_max = self.request_bytes_max().min(link_max.unwrap_or(usize::MAX));
            if let Some(until) = self.gather_deadline(id, bytes_max).filter(|at| *at > now) {
                return self.wake(until);
            }
            let parts = self.gather(id, bytes_max, now);
            // With plans, a sequence begins when its first batch is planned.
            let may_begin = self.is_producer_stale && !self.settings.is_exactly_once;
            if may_begin && parts.iter().any(|(tp, _)| self.renew_stale_producer(*tp)) {
                return;
            }
            if !parts.is_empty() {
                self.send(id, &parts, now);
            }
            self.update_scheduler(now);
        }
    }

    /// Whether a request may be sent on a link now, given its quota, its window and the configured
    /// rate.
    pub(super) fn may_send(&mut self, id: LinkId, now: Ms) -> bool {
        let Some(link) = self.links.get(&id).filter(|link| link.is_up()) else {
            return false;
        };
        let wait_until = link.drain_at.max(link.throttled_until);
        let has_free_slot = link.has_capacity(self.settings.in_flight_max);
        if wait_until > now {
            self.wake(wait_until);
            return false;
        }
        if !has_free_slot {
            return false;
        }
        match self.tokens_at(now) {
            0 => true,
            at => {
                self.wake(at);
                false
            }
        }
    }

    /// Refills the token bucket. Returns 0 if a request may be sent now, or else the time when it
    /// may.
    fn tokens_at(&mut self, now: Ms) -> Ms {
        let rate = self.settings.bytes_per_s_max as i64;
        if rate == 0 {
            return 0;
        }
        let elapsed = (now - self.tokens.at).min(TOKEN_MS_MAX) as i64;
        let earned = elapsed.saturating_mul(rate) / 1000;
        if earned > 0 {
            self.tokens.level = (self.tokens.level + earned).min(rate);
            self.tokens.at = now;
        }
        match self.tokens.level {
            level if level > 0 => 0,
            level => now + (-level * 1000 / rate) as Ms + 1,
        }
    }

    /// Selects the chunks for one request, each as its partition and its index in `held`.
    fn gather(&mut self, id: LinkId, bytes_max: usize, now: Ms) -> Vec<(TopicPartition, usize)> {
        let (in_flight_max, idle_ms) =
            (self.settings.in_flight_max, self.settings.producer_idle_ms);
        let (mut parts, mut total, mut misfits) = (Vec::new(), 0, 0);
        for tp in self.scheduler.queue(Some(id), Need::Send) {
            let next = self.partitions.get(&tp).and_then(|p| {
                let index = p.sendable(id, now, in_flight_max, idle_ms)?;
                Some((index, p.held[index].chunk.bytes()))
            });
            match next {
                // The batch has waited so long that central may have forgotten its producer, so
                // recompute the partition's needs.
                None => {
                    self.partitions.touch(tp);
                    self.dirty = true;
                }
                Some((index, bytes)) if total == 0 || total + bytes <= bytes_max => {
                    total += bytes;
                    parts.push((tp, index));
                }
                Some(_) if misfits < MISFITS_MAX => misfits += 1,
                Some(_) => break,
            }
        }
        parts
    }

    /// Returns until when a request that is not full should wait for the reads of other partitions,
    /// if at all.
    fn gather_deadline(&self, id: LinkId, bytes_max: usize) -> Option<Ms> {
        let is_full = self.scheduler.sums(id).sendable_bytes * 4 >= bytes_max * 3;
        let waits = !is_full && self.scheduler.has(Some(id), Need::SendSoon);
        let since = self.scheduler.first_time(Some(id), Need::Send);
        since.filter(|_| waits).map(|since| since + GATHER_MS)
    }

    fn send(&mut self, id: LinkId, chosen: &[(TopicPartition, usize)], now: Ms) {
        let number = self.next_number();
        let mut parts = Vec::with_capacity(chosen.len());
        let mut timeouts = 0;
        for (tp, index) in chosen {
            timeouts = timeouts.max(
                self.partitions
                    .get(tp)
                    .map_or(0, |p| p.held[*index].timeouts),
            );
            parts.extend(self.part(*tp, *index, id, number));
        }
        let bytes = parts.iter().map(|part| part.batch.bytes().len()).sum();
        self.tokens.level -= bytes as i64;
        self.counters.requests += 1;
        if let Some(link) = self.links.get_mut(&id) {
            let parts = parts.iter().map(|part| part.tp).collect();
            link.push(number, bytes, parts, now);
        }
        // All links share one network path, so their transit times add up. After a timeout, their
        // measured rates are unreliable.
        let measured_ms: Ms = self.links.values().map(Link::transit_ms).sum();
        let assumed_ms = (timeouts > 0).then(|| transit_ms(bytes, timeouts));
        self.outputs.push_back(Output::Send(ProduceRequest {
            link: id,
            number,
            parts,
            transit_ms: measured_ms.max(assumed_ms.unwrap_or(0)),
        }));
    }

    fn part(&mut self, tp: TopicPartition, index: usize, id: LinkId, number: u64) -> Option<Part> {
        let central_topic = self.topics.get(&tp.topic)?.central_name().into();
        let partition = self.partitions.get_mut(&tp)?;
        if let (None, Producer::Have(identity)) = (partition.identity, self.producer) {
            partition.adopt(identity);
        }
        let sequence = partition.mark_sent(index, id, number);
        let identity = partition.identity;
        Some(Part {
            tp,
            central_topic,
            identity,
            base_sequence: if identity.is_some() { sequence } else { -1 },
            batch: partition.held[index].chunk.batch.clone()?,
        })
    }
}
