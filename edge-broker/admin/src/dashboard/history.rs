//! An in-memory history of the last hour's and the last day's metrics, for the dashboard's charts.
//!
//! Times are relative to the start of the process, so setting the clock shifts all points together.

use std::collections::VecDeque;

use mqtt_door::AckTimes;
use serde::{Deserialize, Serialize};

use crate::api::Earlier;
use crate::report::{Report, Uplink};

/// The points per series: an hour in steps of 5 s, or a day in steps of 2 min. Both series together
/// take 82 kB, because each deque grows to a capacity of 1024 points of 40 bytes.
const POINTS_MAX: usize = 720;
const STEPS_S: [u64; 2] = [5, 120];
const EVENTS_MAX: usize = 9;

/// The body of `api/history`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct HistoryRequest {
    /// Whether to return the last day instead of the last hour.
    pub day: bool,
    /// Return only the points after this second, because the page already has the others.
    pub after_s: Option<u64>,
}

/// Points in the form that the charts take.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Columns {
    /// The wall-clock time at second 0.
    zero_ms: i64,
    step_s: u64,
    /// The seconds since the previous point, or since second 0 for the first. Deltas compress well.
    elapsed_s: Vec<u64>,
    in_per_s: Vec<f64>,
    /// Messages to MQTT subscribers.
    delivered_per_s: Vec<f64>,
    /// Records through all uplinks together.
    out_per_s: Vec<f64>,
    /// The peak backlog within each step, summed over all uplinks.
    waiting: Vec<u32>,
    /// The 99th percentile of the acknowledgement latency. `None` if nothing was acknowledged.
    ack_ms: Vec<Option<f64>>,
    disk_bytes: Vec<f64>,
    /// Only the first response to a page has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier: Option<Earlier>,
}

#[derive(Clone, Copy, Default)]
struct Point {
    second: u64,
    in_per_s: f32,
    delivered_per_s: f32,
    out_per_s: f32,
    waiting: u32,
    ack_ms: Option<f32>,
    disk_bytes: f32,
}

#[derive(Default)]
struct Series {
    points: VecDeque<Point>,
    /// The sums and the maximum of the current step, and the number of its samples.
    current: (Point, u16),
    acks_before: AckTimes,
    delivered_before: u64,
}

#[derive(Default)]
pub struct History {
    series: [Series; 2],
    earlier: Option<Earlier>,
}

impl History {
    /// Adds a sample. `delivered` is the number of messages sent to MQTT subscribers since startup.
    pub fn handle_report(&mut self, second: u64, report: &Report, delivered: u64) {
        for (series, step_s) in self.series.iter_mut().zip(STEPS_S) {
            series.add(report);
            let last = series.points.back();
            if last.is_none_or(|last| second / step_s > last.second / step_s) {
                series.close_step(second, report, delivered);
            }
        }
    }

    pub fn set_earlier(&mut self, mut earlier: Earlier) {
        earlier.points.truncate(POINTS_MAX);
        earlier.events.truncate(EVENTS_MAX);
        self.earlier = Some(earlier);
    }

    pub fn columns(&self, request: &HistoryRequest, zero_ms: i64) -> Columns {
        let which = usize::from(request.day);
        let points = self.series[which].points.iter();
        let points = points.filter(|point| Some(point.second) > request.after_s);
        let column = |field: fn(&Point) -> f32| points.clone().map(|it| round(field(it))).collect();
        let mut before = 0;
        let elapsed_s = |point: &Point| point.second - std::mem::replace(&mut before, point.second);
        Columns {
            zero_ms,
            step_s: STEPS_S[which],
            elapsed_s: points.clone().map(elapsed_s).collect(),
            in_per_s: column(|point| point.in_per_s),
            delivered_per_s: column(|point| point.delivered_per_s),
            out_per_s: column(|point| point.out_per_s),
            waiting: points.clone().map(|point| point.waiting).collect(),
            ack_ms: points.clone().map(|it| it.ack_ms.map(round)).collect(),
            disk_bytes: column(|point| point.disk_bytes),
            earlier: match request.after_s {
                None => self.earlier.clone(),
                Some(_) => None,
            },
        }
    }
}

impl Series {
    fn add(&mut self, report: &Report) {
        let (sums, samples) = &mut self.current;
        let forwards = report.uplinks.iter().filter_map(Uplink::progress);
        let waiting: u64 = report.uplinks.iter().map(|it| it.waiting).sum();
        sums.in_per_s += in_per_s(report) as f32;
        sums.out_per_s += forwards.map(|it| it.out_per_s).sum::<f64>() as f32;
        sums.waiting = sums.waiting.max(waiting.try_into().unwrap_or(u32::MAX));
        *samples += 1;
    }

    fn close_step(&mut self, second: u64, report: &Report, delivered: u64) {
        let delivered =
            delivered.saturating_sub(std::mem::replace(&mut self.delivered_before, delivered));
        let elapsed_s = self.points.back().map_or(1, |last| second - last.second);
        let (sums, samples) = std::mem::take(&mut self.current);
        let acks = report.devices.ack_times;
        let ack_us = acks.percentile_us_since(&self.acks_before, 99);
        self.acks_before = acks;
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(Point {
            second,
            in_per_s: sums.in_per_s / f32::from(samples),
            delivered_per_s: delivered as f32 / elapsed_s as f32,
            out_per_s: sums.out_per_s / f32::from(samples),
            waiting: sums.waiting,
            ack_ms: ack_us.map(|us| us as f32 / 1000.0),
            disk_bytes: report.log.bytes_used as f32,
        });
    }
}

/// The incoming messages per second, over all doors.
pub fn in_per_s(report: &Report) -> f64 {
    let topics = report.topics.iter();
    let client_topics = topics.filter(|topic| !edge_site::is_internal(&topic.name));
    let logged = client_topics.fold(0.0, |sum, topic| sum + topic.in_per_s);
    report.spool_in_per_s.map_or(logged, |it| it.max(logged))
}

/// Rounds to three significant digits, which is enough for a rate or a size and halves the response
/// size.
fn round(value: f32) -> f64 {
    format!("{value:.2e}").parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Topic;

    #[test]
    fn keeps_mean_rates_and_peak_backlog_for_the_last_hour_and_day() {
        let (mut history, mut report) = (History::default(), Report::default());
        (report.topics, report.uplinks) = (vec![Topic::default()], vec![Uplink::default()]);
        for second in 0..=2 * 86_400 {
            report.topics[0].in_per_s = (second % 5 * 10) as f64;
            report.uplinks[0].waiting = if second % 120 == 7 { 12_345 } else { 0 };
            history.handle_report(second, &report, 3 * second);
        }
        let ask = |day, after_s| history.columns(&HistoryRequest { day, after_s }, 0);
        let (hour, day) = (ask(false, None), ask(true, None));
        assert_eq!(
            (hour.elapsed_s.len(), hour.elapsed_s[0]),
            (720, 172_800 - 3595)
        );
        assert_eq!((day.elapsed_s.len(), day.elapsed_s[0]), (720, 86_400 + 120));
        assert_eq!((hour.in_per_s[9], day.in_per_s[9]), (20.0, 20.0));
        assert_eq!(
            (hour.delivered_per_s[9], day.delivered_per_s[9]),
            (3.0, 3.0)
        );
        assert_eq!((day.waiting[9], day.ack_ms[9]), (12_345, None));
        assert_eq!(ask(false, Some(172_790)).elapsed_s, [172_795, 5]);
        let held: usize = history.series.iter().map(|it| it.points.capacity()).sum();
        assert!(held * size_of::<Point>() < 200_000);
    }
}
