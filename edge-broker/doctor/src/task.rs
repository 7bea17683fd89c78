//! Runs work that may hang, such as access to a dead network filesystem, on its own thread.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Instant;

/// The stack size is small because stacks count against `ulimit -d`, and the checks may run inside
/// a gateway.
const STACK_BYTES: usize = 1 << 20;

/// A result of any type, so that the channel and the thread are compiled only once.
type AnyResult = Box<dyn Any + Send>;

/// Work that is in progress.
pub struct Task<T> {
    result: Receiver<AnyResult>,
    result_type: PhantomData<T>,
}

impl<T: Send + 'static> Task<T> {
    /// Begins the work.
    pub fn start(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        Task {
            result: spawn(Box::new(move || Box::new(work()))),
            result_type: PhantomData,
        }
    }

    /// Returns the task's result, or `None` if it has not finished by `until`. In that case its
    /// thread keeps running.
    pub fn wait(self, until: Instant) -> Option<T> {
        let left = until.saturating_duration_since(Instant::now());
        let result = self.result.recv_timeout(left).ok()?;
        result.downcast().ok().map(|result| *result)
    }
}

fn spawn(work: Box<dyn FnOnce() -> AnyResult + Send>) -> Receiver<AnyResult> {
    let (sender, receiver) = sync_channel(1);
    let thread = std::thread::Builder::new().name("doctor".into());
    // If the thread cannot be spawned, `wait` returns `None`, as it does for work that hangs.
    let _ = thread
        .stack_size(STACK_BYTES)
        .spawn(move || drop(sender.send(work())));
    receiver
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn waiting_for_hung_work_times_out() {
        let (_keeper, never) = sync_channel::<()>(1);
        let soon = Instant::now() + Duration::from_millis(20);
        assert_eq!(Task::start(move || never.recv()).wait(soon), None);
        let late = Instant::now() + Duration::from_secs(60);
        assert_eq!(Task::start(|| 7).wait(late), Some(7));
    }
}
