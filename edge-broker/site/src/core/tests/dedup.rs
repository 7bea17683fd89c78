//! Repeats: answered, but not written again. Nobody else of the frame is concerned.

use edge_log::{Frame, Item};
use kafka_wire::{BatchBuilder, Compression};

use super::*;
use crate::model::Change;

impl Driver {
    fn submit_request(&mut self, ticket: u32, request: AppendRequest) {
        self.core.handle_append(self.now, ticket, request);
        self.pass(0);
    }

    /// A batch of one record that a Kafka producer gave this number.
    fn produce(&mut self, ticket: u32, number: i32) {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record::default());
        let batch = builder.build(0, 0).with_producer(7, 0, number);
        let request = AppendRequest::batches(vec![(self.tp(), batch)], AckLevel::Disk);
        self.submit_request(ticket, request);
    }

    /// One record for each number that a device gave.
    fn send(&mut self, ticket: u32, numbers: &[i64]) {
        let tp = self.tp();
        let items = numbers.iter().map(|_| (tp, Record::default()));
        let mut request = AppendRequest::records(items.collect(), AckLevel::Disk);
        let numbers = numbers.iter().enumerate();
        let change = |(item, &number)| Change::numbered((item, tp), ("press1", 3), number);
        let changes = numbers.map(change);
        request.changes = changes.collect();
        self.submit_request(ticket, request);
    }

    /// The control entries of the write that is out, which then ends well.
    pub(super) fn written(&mut self) -> Vec<Control> {
        let entries = self.persists[0].entries.clone();
        let frames = entries.into_iter().filter(|entry| !entry.data.is_empty());
        let frames = frames.map(|entry| Frame::decode(entry.data).unwrap());
        let items = frames.flat_map(|frame| frame.items().collect::<Vec<_>>());
        let controls = items.filter_map(|item| match item {
            Item::Control(bytes) => Some(Control::decode(&bytes).unwrap()),
            Item::Batch { .. } => None,
        });
        let controls = controls.collect();
        self.persisted();
        controls
    }
}

#[test]
fn each_request_of_a_frame_has_an_outcome_of_its_own() {
    let mut driver = Driver::new(config());
    driver.produce(1, 0);
    driver.settle();
    driver.append(2, 10);
    // While that is written, the next frame gathers.
    driver.produce(3, 0);
    driver.append(4, 10);
    driver.produce(5, 9);
    driver.produce(6, 1);
    driver.produce(7, 1);
    driver.settle();
    let missing = Refused::OutOfOrder { expected: 1 };
    let expected = [
        (1, Ok(vec![0])),
        (2, Ok(vec![1])),
        (3, Ok(vec![0])),
        (4, Ok(vec![2])),
        (5, Err(missing)),
        (6, Ok(vec![3])),
        (7, Ok(vec![3])),
    ];
    assert_eq!(driver.outcomes(), expected);
    assert_eq!(driver.core.marks(driver.tp()).unwrap().committed_end, 4);
    assert_eq!(driver.released, 7);
}

#[test]
fn a_repeat_of_what_is_in_flight_is_answered_with_it_and_not_earlier() {
    let mut config = config();
    config.site.commit_bytes_max = 1;
    let mut driver = Driver::new(config);
    driver.produce(1, 0);
    driver.produce(2, 0);
    assert_eq!((driver.outcomes(), driver.persists.len()), (vec![], 1));
    driver.persisted();
    let first = |ticket| (ticket, Ok(vec![0]));
    assert_eq!(driver.outcomes(), [first(1), first(2)]);
    driver.produce(3, 0);
    assert_eq!(driver.outcomes(), [first(3)]);
    assert!(driver.persists.is_empty(), "there is nothing to write");
}

#[test]
fn records_that_a_device_numbered_are_stored_once_whatever_their_order() {
    let mut driver = Driver::new(config());
    driver.send(1, &[1, 2, 5]);
    driver.settle();
    driver.send(2, &[2, 3, 3, 5, 4]);
    driver.settle();
    let expected = [(1, Ok(vec![0, 1, 2])), (2, Ok(vec![-1, 3, -1, -1, 4]))];
    assert_eq!(driver.outcomes(), expected);
}

#[test]
fn a_refused_record_takes_its_change_along() {
    let mut driver = Driver::new(config());
    let gone = TopicPartition {
        partition: 9,
        ..driver.tp()
    };
    let items = vec![(gone, Record::default()), (driver.tp(), Record::default())];
    let mut request = AppendRequest::records(items, AckLevel::Disk);
    request.apart = true;
    request.changes = vec![
        Change::numbered((0, gone), ("press1", 3), 1),
        Change::numbered((1, driver.tp()), ("press1", 3), 2),
        Change::forwarded(vec![(driver.tp(), 0)]),
    ];
    driver.submit_request(1, request);
    let device = "press1".to_owned();
    let numbered = Control::Numbered {
        device,
        boot: 3,
        from: 2,
        to: 3,
        partitions: vec![driver.tp()],
    };
    let progress = vec![(driver.tp(), 0)];
    assert_eq!(
        driver.written(),
        [numbered, Control::Forwarded { progress }]
    );
    assert_eq!(driver.outcomes(), [(1, Ok(vec![-1, 0]))]);
    driver.send(2, &[1, 2]);
    driver.settle();
    assert_eq!(driver.outcomes(), [(2, Ok(vec![1, -1]))]);
}
