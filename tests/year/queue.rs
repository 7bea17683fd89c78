//! A shared subscription whose workers come and go, and its oracle.
//!
//! In each shift one worker connects to any gateway, gets a burst of jobs, and leaves one of them
//! open. Every acknowledged job has to be finished. As in the manual, a finished job may come again
//! only if it was in a spool, or after a restart of a gateway: if a job of its burst or of an
//! earlier one was open then, or had only just been finished.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use test_support::control::ACKS_STORED_MS;
use test_support::mqtt::{Client, Hello, Packet, SOON, publish, subscribe};

use crate::clients::{connect, persistent};
use crate::streams::{number_in, payload};

pub const TOPIC: &str = "jobs";
pub const CONFIG: &str = "[[route]]\nfilter = 'jobs'\ntopic = 'jobs'\nforward = false\n";

const BURST: usize = 4;

#[derive(Debug, Default)]
struct Job {
    is_acknowledged: bool,
    /// Its PUBACK had an offset, so it was in no spool.
    is_in_log: bool,
    finished: Option<Instant>,
    may_repeat: bool,
}

pub struct Queue {
    rng: Rng,
    jobs: Vec<Job>,
    repeats: usize,
}

impl Queue {
    pub fn new(seed: u64) -> Queue {
        Queue {
            rng: Rng::with_seed(seed),
            jobs: Vec::new(),
            repeats: 0,
        }
    }

    /// Works one shift at one of these gateways. With `drains`, no job is left open.
    pub fn shift(&mut self, gateways: &[SocketAddr], drains: bool) -> Result<(), String> {
        let address = gateways[self.rng.usize(..gateways.len())];
        let version = self.rng.u8(4..=5);
        let (mut worker, _) = connect(address, &persistent(version, &format!("worker{version}")))?;
        worker.send(&subscribe(version, 1, &[("$share/workers/jobs", 1)]));
        match worker.try_wait(SOON, |it| matches!(it, Packet::Suback { .. })) {
            Ok(Packet::Suback { codes, .. }) if codes == [1] => {}
            other => return Err(format!("a worker cannot subscribe: {other:?}")),
        }
        let chosen = self.jobs.len() + self.rng.usize(..BURST);
        self.publish_burst(address)?;
        let open = Some(chosen).filter(|it| !drains && self.jobs[*it].is_in_log);
        let began = Instant::now();
        let outcome = self.work(worker, open);
        // A connection that broke may have lost its acknowledgements.
        for job in self.jobs.iter_mut().filter(|_| outcome.is_err()) {
            job.may_repeat |= job.finished >= Some(began);
        }
        outcome
    }

    /// A gateway is about to stop, or to lose its power.
    pub fn note_restart(&mut self) {
        let stored_within = Duration::from_millis(ACKS_STORED_MS as u64);
        let is_recent = |at: Instant| at.elapsed() < stored_within;
        let is_open = |job: &Job| job.finished.map_or(job.is_acknowledged, is_recent);
        let bursts = self.jobs.chunks_mut(BURST);
        let unsettled = bursts.skip_while(|burst| !burst.iter().any(is_open));
        unsettled.flatten().for_each(|job| job.may_repeat = true);
    }

    pub fn summary(&self) -> String {
        let finished = self.jobs.iter().filter(|it| it.finished.is_some()).count();
        format!("{finished} jobs, {} rightly repeated", self.repeats)
    }

    fn publish_burst(&mut self, address: SocketAddr) -> Result<(), String> {
        let (mut planner, _) = connect(address, &Hello::v5("planner"))?;
        let numbers = self.jobs.len()..self.jobs.len() + BURST;
        self.jobs.resize_with(numbers.end, Job::default);
        let packet = |it| publish(5, TOPIC, payload(it, 0).as_bytes(), 1, false, it as u16 + 1);
        planner.send(&Vec::from_iter(numbers.clone().flat_map(packet)));
        for job in &mut self.jobs[numbers] {
            let answer = planner.next(SOON);
            let Ok(Packet::Puback {
                reason, properties, ..
            }) = answer
            else {
                return Err(format!("a job has no answer: {answer:?}"));
            };
            // A log that is full of pictures refuses it.
            job.is_acknowledged = reason < 0x80;
            job.is_in_log = properties.user("edge-offset").is_some();
        }
        planner.disconnect();
        Ok(())
    }

    /// Finishes all jobs but one, and leaves.
    fn work(&mut self, mut worker: Client, open: Option<usize>) -> Result<(), String> {
        let is_due = |(job, number): (&Job, usize)| {
            job.is_acknowledged && job.finished.is_none() && Some(number) != open
        };
        while let Some(due) = self.jobs.iter().zip(0..).position(is_due) {
            let packet = worker.next(SOON);
            let Ok(Packet::Publish { payload, id, .. }) = packet else {
                return Err(format!("the workers lack job {due}: {packet:?}"));
            };
            let number = number_in(&payload).expect("a number");
            if Some(number) != open {
                self.finish(number);
                worker.ack(0x40, id);
            }
        }
        let is_heard = worker.is_alive();
        worker.disconnect();
        is_heard
            .then_some(())
            .ok_or("a worker is cut off".to_owned())
    }

    fn finish(&mut self, number: usize) {
        let job = &mut self.jobs[number];
        let may_repeat = std::mem::take(&mut job.may_repeat) || !job.is_in_log;
        if let Some(before) = job.finished.replace(Instant::now()) {
            let ago = before.elapsed();
            assert!(
                may_repeat,
                "job {number} was finished {ago:?} ago, and has come again"
            );
            self.repeats += 1;
        }
    }
}
