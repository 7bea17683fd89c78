//! Plans of uplinks: when they get a frame, and when they are refused.

use super::*;
use crate::model::cursor::{CENTRAL, PLAN_BYTES_MAX, PartitionPlan, PlanError, PlanRequest};

impl Driver {
    /// A request with one plan of this size for each of the first partitions of `t`.
    fn request(&self, partitions: u32, bytes: usize) -> PlanRequest {
        let (topic, bytes) = (self.tp().topic, Bytes::from(vec![0; bytes]));
        let plan = Some(PartitionPlan::new(vec![(0, 1)], bytes));
        let of = |partition| (TopicPartition { topic, partition }, plan.clone());
        PlanRequest {
            cursor: CENTRAL.into(),
            term: self.core.term(),
            plans: (0..partitions).map(of).collect(),
            ..PlanRequest::default()
        }
    }

    fn submit(&mut self, request: PlanRequest) {
        self.core.handle_plan(self.now, 1, request);
        self.pass(0);
    }

    fn planned(&mut self) -> Vec<Result<(), PlanError>> {
        let outcomes = std::iter::from_fn(|| self.core.poll_planned());
        outcomes.map(|(_, outcome)| outcome).collect()
    }

    /// Submits a request and lets the disk work.
    fn commit(&mut self, request: PlanRequest) -> Vec<Result<(), PlanError>> {
        self.submit(request);
        self.pass(20);
        self.settle();
        self.planned()
    }

    fn plan_count(&self) -> Option<usize> {
        Some(self.core.plans(self.now, CENTRAL)?.unwrap().plans.len())
    }
}

#[test]
fn a_plan_asks_for_a_frame_after_20_ms_and_is_answered_after_its_sync() {
    let mut driver = Driver::new(config());
    driver.submit(driver.request(1, 10));
    let deadline_ms = driver.core.deadline_ms(driver.now);
    assert_eq!(deadline_ms, Some(driver.now.mono_ms + 20));
    driver.pass(19);
    assert!(driver.persists.is_empty());
    driver.pass(1);
    assert_eq!((driver.planned(), driver.plan_count()), (vec![], None));
    driver.persisted();
    assert_eq!(driver.planned(), [Ok(())]);
    assert_eq!(driver.plan_count(), Some(1));
}

#[test]
fn a_plan_rides_with_the_next_frame() {
    let mut driver = Driver::new(config());
    driver.submit(driver.request(1, 10));
    driver.append(1, 10);
    assert_eq!(driver.persisted(), 1);
    assert_eq!(driver.planned(), [Ok(())]);
    driver.pass(20);
    assert!(driver.persists.is_empty());
}

#[test]
fn an_urgent_plan_goes_at_once_behind_the_earlier_ones() {
    let mut driver = Driver::new(config());
    driver.submit(driver.request(1, 10));
    driver.submit(PlanRequest {
        is_urgent: true,
        ..driver.request(1, 7)
    });
    driver.persisted();
    assert_eq!(driver.planned(), [Ok(()), Ok(())]);
    let plan = driver.core.state().cursor_plan(CENTRAL, driver.tp());
    assert_eq!(plan.unwrap().bytes.len(), 7);
}

#[test]
fn a_plan_is_refused_in_another_term_and_for_an_unknown_cursor() {
    let mut driver = Driver::new(config());
    let mut request = driver.request(1, 10);
    request.term -= 1;
    assert_eq!(driver.commit(request), [Err(PlanError::OtherTerm)]);
    let mut request = driver.request(1, 10);
    request.cursor = "other".into();
    assert_eq!(driver.commit(request), [Err(PlanError::UnknownCursor)]);
    assert_eq!(driver.plan_count(), Some(0));
}

#[test]
fn plans_are_not_told_before_the_log_is_applied() {
    let mut driver = Driver::open(config(), recovery(), vec![]);
    assert!(driver.core.lead().is_here);
    assert_eq!(driver.plan_count(), None);
    driver.settle();
    assert_eq!(driver.plan_count(), Some(0));
}

#[test]
fn nobody_waits_for_a_plan_on_a_disk_that_takes_no_writes() {
    let mut driver = Driver::new(config());
    driver.submit(driver.request(1, 10));
    driver.pass(20);
    driver.submit(driver.request(1, 10));
    driver.fails(PersistError::ReadOnly);
    driver.submit(driver.request(1, 10));
    assert_eq!(driver.planned(), [Err(PlanError::NoWrites); 3]);
    assert_eq!(driver.plan_count(), Some(0));
    driver.pass(1000);
    driver.settle();
    assert_eq!(driver.commit(driver.request(1, 10)), [Ok(())]);
}

#[test]
fn large_plans_take_several_frames_and_have_limits() {
    let mut driver = Driver::new(config());
    let op = SiteOp::Alter {
        name: "t".into(),
        partitions: Some(100),
        settings: Default::default(),
    };
    driver.core.handle_topic(driver.now, 0, op);
    let too_large = [Err(PlanError::TooLarge)];
    assert_eq!(driver.commit(driver.request(1, PLAN_BYTES_MAX)), too_large);
    driver.submit(driver.request(60, 60_000));
    driver.pass(20);
    while let Some(job) = driver.persists.front() {
        assert!(job.entries.iter().all(|it| it.data.len() < FRAME_BYTES_MAX));
        assert_eq!(driver.planned(), []);
        driver.persisted();
    }
    assert_eq!(
        (driver.planned(), driver.plan_count()),
        (vec![Ok(())], Some(60))
    );
    assert_eq!(driver.commit(driver.request(20, 60_000)), too_large);
    let mut removal = driver.request(60, 0);
    removal.plans.iter_mut().for_each(|(_, plan)| *plan = None);
    assert_eq!(driver.commit(removal), [Ok(())]);
    assert_eq!(driver.commit(driver.request(20, 60_000)), [Ok(())]);
}
