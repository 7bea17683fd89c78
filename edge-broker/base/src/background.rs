//! smol's `spawn` and `unblock`, compiled once.
//!
//! smol compiles several copies of a task's machinery for each type of future or closure, with the
//! work inlined into each. These functions give it one type, at the price of an allocation.

use std::any::Any;
use std::pin::Pin;

use smol::Task;
use smol::future::FutureExt;

/// The result of a large async function. As an `async fn` it would be compiled again in each
/// package that awaits it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

type Output = Box<dyn Any + Send>;

/// Runs a task on smol's executor.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    smol::spawn(work.boxed())
}

/// Runs blocking work on a thread of smol's pool. It begins without being awaited.
pub fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    downcast(unblock_boxed(Box::new(|| Box::new(work()))))
}

#[inline(never)]
fn unblock_boxed(work: Box<dyn FnOnce() -> Output + Send>) -> Task<Output> {
    blocking::unblock(work)
}

async fn downcast<T: 'static>(task: Task<Output>) -> T {
    *task.await.downcast().expect("the work returns this type")
}
