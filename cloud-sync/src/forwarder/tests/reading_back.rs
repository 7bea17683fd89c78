//! Reading central back keeps to the same limits as sending.

use super::*;
use crate::forwarder::types::{FetchedHeader, Inquiry};

impl Bench {
    /// A batch has lost its answer, and central has forgotten its producer.
    fn reading_back(bytes_per_s_max: u64) -> Bench {
        let settings = Settings {
            is_exactly_once: true,
            bytes_per_s_max,
            ..settings()
        };
        let mut bench = Bench::backlog(settings, tp(1, 0), 10, 10);
        bench.pass(1000);
        bench.keeps_inquiries = true;
        (bench.core).handle_disconnected(bench.sent[0].1.link, None, bench.now);
        for finding in [Finding::Producer(None), Finding::End(1000)] {
            let (it, _) = bench.next_inquiry();
            (bench.core).handle_findings(it.link, it.number, vec![finding], bench.now);
        }
        bench
    }

    /// The next inquiry, and the time until it came.
    fn next_inquiry(&mut self) -> (Inquiry, Ms) {
        for waited in 0..10_000 {
            self.settle();
            for output in std::mem::take(&mut self.others) {
                if let Output::Inquire(inquiry) = output {
                    return (inquiry, waited);
                }
            }
            self.now += 1;
        }
        panic!("nothing is asked");
    }

    /// Answers the next Fetch in full with a batch of somebody else. Returns its size and its wait.
    fn fetch(&mut self, way_ms: Ms, throttle_ms: Ms) -> (usize, Ms) {
        let (it, waited) = self.next_inquiry();
        let Query::Batches { from, bytes_max } = it.query else {
            panic!("{it:?}");
        };
        let (producer_id, epoch) = (999, 0);
        let seen = FetchedHeader {
            offsets: from..from + 1,
            identity: Identity { producer_id, epoch },
            base_sequence: 0,
            first_stamp_ms: 0,
            stamp_ms: 0,
            is_as_sent: true,
        };
        self.pass(way_ms);
        let findings = vec![Finding::Batches(vec![seen], bytes_max)];
        self.core.handle_throttle(it.link, throttle_ms, self.now);
        (self.core).handle_findings(it.link, it.number, findings, self.now);
        (bytes_max, waited)
    }
}

#[test]
fn the_next_fetch_waits_for_the_throttle_of_the_broker() {
    let mut bench = Bench::reading_back(0);
    let waits = [3000, 0, 0].map(|throttle_ms| bench.fetch(1, throttle_ms).1);
    assert_eq!(waits, [0, 3000, 0]);
}

#[test]
fn a_fetch_is_no_larger_than_the_link_carries_in_its_window() {
    for (way_ms, expected_kib) in [(1, [32, 32, 64]), (8000, [32, 16, 8])] {
        let mut bench = Bench::reading_back(0);
        let sizes = [(); 3].map(|()| bench.fetch(way_ms, 0).0 >> 10);
        assert_eq!(sizes, expected_kib);
    }
}

#[test]
fn reading_back_keeps_to_the_configured_rate() {
    let mut bench = Bench::reading_back(10_000);
    let began = bench.now;
    let sizes = [(); 6].map(|()| bench.fetch(1, 0).0);
    assert_eq!(sizes, [10_000; 6]);
    assert!(bench.now - began >= 4000, "{}", bench.now - began);
}
