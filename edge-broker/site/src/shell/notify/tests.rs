//! Rings that come before, during and after listening.

use super::*;

#[test]
fn a_ring_before_the_call_is_heard_once() {
    let notify = Notify::default();
    let mut listener = notify.listen();
    notify.wake_all();
    notify.wake_all();
    smol::block_on(listener.heard());
    assert!(smol::block_on(smol::future::poll_once(listener.heard())).is_none());
    assert!(
        notify.0.waiting.lock().wakers.is_empty(),
        "a dropped wait leaves no waker"
    );
}

#[test]
fn a_ring_wakes_who_waits() {
    let notify = Notify::default();
    let mut listener = notify.listen();
    let thread = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(20));
        notify.wake_all();
    });
    smol::block_on(listener.heard());
    assert!(thread.join().is_ok());
}
