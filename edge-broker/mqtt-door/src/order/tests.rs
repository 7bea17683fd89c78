//! Topics with messages in flight, and what waits for them.

use std::sync::{Arc, LazyLock};

use super::*;
use crate::codec::packet::Publish;
use crate::message::Message;

impl AppendNumber {
    /// An append that has got this number.
    pub(crate) fn known(number: u64) -> AppendNumber {
        static ORDER: LazyLock<TopicOrder> = LazyLock::new(TopicOrder::default);
        AppendNumber::new(&ORDER, number, Storage::Appended)
    }
}

fn in_line(order: &Arc<TopicOrder>, topic: TopicSlot, now_ms: u64) -> OrderGuard {
    let mut in_line = OrderGuard::new(order, now_ms);
    in_line.add(topic);
    in_line
}

#[test]
fn a_topic_is_busy_until_its_last_append_is_delivered() {
    let order = Arc::<TopicOrder>::default();
    let topic = order.slot(b"light");
    assert_eq!(order.busy_until_ms(topic), None);
    let mut gathered = in_line(&order, topic, 5);
    order.delivered(6);
    assert_eq!(order.busy_until_ms(topic), Some(1005));
    gathered.submitted(7);
    assert_eq!(order.busy_until_ms(topic), Some(1005));
    order.delivered(9);
    assert_eq!(order.busy_until_ms(topic), None);
    drop(gathered);
    // Frames read from disk know no numbers.
    order.delivered(0);
    assert_eq!(order.busy_until_ms(topic), None);
}

/// A will waited for room; another client's append got it first, and the topic seemed free.
#[test]
fn one_that_waits_for_room_is_ahead_whatever_goes_before_it() {
    let order = Arc::<TopicOrder>::default();
    let topic = order.slot(b"state");
    let mut will = in_line(&order, topic, 0);
    in_line(&order, topic, 0).submitted(7);
    order.delivered(7);
    assert!(order.busy_until_ms(topic).is_some());
    will.submitted(9);
    // Told late: the numbers of two tasks do not come in order.
    in_line(&order, topic, 0).submitted(8);
    order.delivered(8);
    assert!(order.busy_until_ms(topic).is_some());
    order.delivered(9);
    assert_eq!(order.busy_until_ms(topic), None);
}

#[test]
fn nobody_waits_for_what_is_given_up_or_refused() {
    let order = Arc::<TopicOrder>::default();
    let topic = order.slot(b"light");
    drop(in_line(&order, topic, 0));
    assert_eq!(order.busy_until_ms(topic), None);
    let mut refused = in_line(&order, topic, 0);
    refused.submitted(7);
    refused.refused();
    assert_eq!(order.busy_until_ms(topic), Some(0));
    // But for a later one that was not.
    in_line(&order, topic, 0).submitted(8);
    refused.refused();
    assert_eq!(order.busy_until_ms(topic), Some(1000));
}

#[test]
fn other_topics_are_free() {
    let order = Arc::<TopicOrder>::default();
    let _light = in_line(&order, order.slot(b"light"), 0);
    let topics = (0..1000).map(|n| order.slot(format!("other/{n}").as_bytes()));
    let busy = topics.filter(|topic| order.busy_until_ms(*topic).is_some());
    assert!(busy.count() < 5);
}

fn message(topic: &'static str, payload: Vec<u8>, since_ms: u64) -> Waiting<u32> {
    let publish = Publish {
        topic: topic.into(),
        payload: payload.into(),
        ..Default::default()
    };
    let message = Arc::new(Message {
        publish,
        ..Default::default()
    });
    let next = Next::Message {
        message,
        retained: None,
    };
    waiting(topic, since_ms, next)
}

fn waiting(topic: &'static str, since_ms: u64, next: Next<u32>) -> Waiting<u32> {
    Waiting {
        topic: topic.into(),
        slot: TopicSlot(topic.len() as u16),
        since_ms,
        next,
    }
}

/// Takes out all that goes, and tells it by its time.
fn free(held: &mut Held<u32>, overdue_ms: u64, is_free: impl Fn(TopicSlot) -> bool) -> Vec<u64> {
    let free = held.take_unblocked(overdue_ms, is_free).into_iter();
    free.map(|waiting| waiting.since_ms).collect()
}

#[test]
fn what_waits_goes_in_order_and_a_publish_keeps_those_behind_it_waiting() {
    let mut held = Held::default();
    held.push(message("light", b"off".into(), 1));
    held.push(message("door", b"open".into(), 2));
    held.push(waiting("light", 3, Next::Publish(7)));
    held.push(waiting("light", 4, Next::Publish(8)));
    held.push(message("light", b"off".into(), 5));
    assert!(held.has(b"light", TopicSlot(5)) && !held.has(b"lamps", TopicSlot(5)));
    assert_eq!(free(&mut held, 0, |_| false), [0; 0]);
    assert_eq!(free(&mut held, 0, |slot| slot == TopicSlot(5)), [1, 3, 4]);
    assert_eq!(free(&mut held, 0, |_| true), [2, 5]);
    assert_eq!(held.len(), 0);
}

#[test]
fn what_waited_for_too_long_goes_whatever_is_ahead() {
    let mut held = Held::default();
    held.push(message("light", b"off".into(), 1));
    held.push(message("light", b"off".into(), 2));
    assert_eq!(free(&mut held, 2, |_| false), [1]);
    assert_eq!(free(&mut held, 3, |_| false), [2]);
}

#[test]
fn without_room_the_oldest_goes_at_once() {
    let mut held = Held::default();
    for n in 0..1026 {
        held.push(message("light", b"off".into(), n));
    }
    let mut excess = || held.take_excess().map(|waiting| waiting.since_ms);
    assert_eq!([excess(), excess(), excess()], [Some(0), Some(1), None]);
    held.push(message("light", vec![0; 1 << 20], 2000));
    let excess = std::iter::from_fn(|| held.take_excess());
    assert_eq!(excess.count(), 1, "one large message counts only by number");
    held.push(message("light", vec![0; 1 << 20], 2001));
    assert_eq!(std::iter::from_fn(|| held.take_excess()).count(), 1024);
}
