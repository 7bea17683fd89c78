//! The upkeep thread, which runs one job at a time and sends back its outcome.
//!
//! With the simulated disk, or if no thread can be started, jobs run inline instead. The jobs
//! themselves are in `jobs`.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

use crate::jobs::{self, Job, Outcome};
use crate::shared::Shared;
use crate::{Disk, Store};

pub struct Worker<D: Disk> {
    jobs: Option<SyncSender<Job>>,
    done: Receiver<Outcome<D>>,
    thread: Option<JoinHandle<()>>,
}

impl<D: Disk> Worker<D> {
    fn start(shared: Arc<Shared<D>>) -> std::io::Result<Worker<D>> {
        let (jobs, todo) = sync_channel::<Job>(1);
        let (outcomes, done) = sync_channel(1);
        let thread = std::thread::Builder::new()
            .name("log-upkeep".into())
            .spawn(move || {
                for job in todo {
                    if outcomes.send(jobs::run(&shared, job)).is_err() {
                        return;
                    }
                }
            })?;
        Ok(Worker {
            jobs: Some(jobs),
            done,
            thread: Some(thread),
        })
    }
}

impl<D: Disk> Drop for Worker<D> {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The last outcome fits the channel, so the thread never waits for us.
            let _ = thread.join();
        }
    }
}

impl<D: Disk> Store<D> {
    /// Sends a job to the upkeep thread, or runs it inline if there is none. Returns `true` if it
    /// ran inline and succeeded.
    pub(super) fn start_job(&mut self, job: Job) -> bool {
        self.upkeep.running = Some(job.kind());
        if self.upkeep.background && self.upkeep.worker.is_none() {
            self.upkeep.worker = Worker::start(Arc::clone(&self.shared)).ok();
        }
        let worker = self.upkeep.worker.as_ref();
        let unsent = match worker.and_then(|worker| worker.jobs.as_ref()) {
            Some(jobs) => jobs.send(job).err().map(|unsent| unsent.0),
            None => Some(job),
        };
        let Some(job) = unsent else {
            return false;
        };
        let outcome = jobs::run(&self.shared, job);
        let worked = !matches!(outcome, Outcome::Failed { .. });
        self.note(outcome);
        worked
    }

    /// Applies the outcome of the running job if it has finished. With `wait`, blocks until it has.
    pub(super) fn collect(&mut self, wait: bool) {
        if self.upkeep.running.is_none() {
            return;
        }
        let Some(worker) = self.upkeep.worker.as_ref() else {
            return;
        };
        let outcome = match wait {
            true => worker.done.recv().map_err(|_| TryRecvError::Disconnected),
            false => worker.done.try_recv(),
        };
        match outcome {
            Ok(outcome) => self.note(outcome),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => self.resume_worker_panic(),
        }
    }

    /// Propagates a panic of the upkeep thread, which ends the store. It is unknown how far the
    /// interrupted job got.
    fn resume_worker_panic(&mut self) {
        self.upkeep.running = None;
        let thread = self.upkeep.worker.take().and_then(|mut w| w.thread.take());
        if let Some(Err(panic)) = thread.map(JoinHandle::join) {
            std::panic::resume_unwind(panic);
        }
    }
}

#[cfg(test)]
mod tests;
