//! Records the points of the dashboard's charts during the script.
//!
//! A gateway keeps its charts in memory and loses them when it is killed, so the demo hands these
//! points to the process that shows the dashboard.

use admin::api::{EarlierPoint, Figures};
use admin::report::{Report, Uplink};

/// Beyond this many points, every second one is dropped and the step doubles.
const POINTS_MAX: usize = 400;
const FIRST_STEP_MS: i64 = 500;

/// The points of one gateway, across its restarts.
#[derive(Debug, Default)]
pub struct Recording {
    /// Oldest first.
    pub points: Vec<EarlierPoint>,
    doublings: u32,
    /// The report with which the current step began, and the number of records in its log.
    begun: Option<(Report, u64)>,
}

impl Recording {
    /// Takes a report of the gateway, whose log has `stored` records.
    pub fn handle_report(&mut self, report: &Report, stored: u64) {
        if let Some((before, stored_before)) = &self.begun {
            let elapsed_ms = report.time_ms - before.time_ms;
            if elapsed_ms < FIRST_STEP_MS << self.doublings {
                return;
            }
            let per_s = |now: u64, then| now.saturating_sub(then) as f64 * 1e3 / elapsed_ms as f64;
            let figures = Figures {
                in_per_s: per_s(stored, *stored_before).round(),
                out_per_s: per_s(forwarded(report), forwarded(before)).round(),
                waiting: report.uplinks.iter().map(|it| it.waiting).sum(),
                ack_ms: report.devices.ack_us_p99.map(|us| us as f64 / 1e3),
                disk_bytes: report.log.bytes_used,
            };
            self.push(report.time_ms, Some(figures));
        }
        // A gateway of a site reports no records until it has a leader.
        if stored > 0 {
            self.begun = Some((report.clone(), stored));
        }
    }

    /// Leaves a gap in the lines, because the gateway's process has ended.
    pub fn handle_end(&mut self) {
        if let Some((last, _)) = self.begun.take() {
            self.push(last.time_ms + 1, None);
        }
    }

    fn push(&mut self, time_ms: i64, figures: Option<Figures>) {
        self.points.push(EarlierPoint { time_ms, figures });
        if self.points.len() > POINTS_MAX {
            let mut keeps = false;
            self.points.retain(|point| {
                keeps = !keeps;
                keeps || point.figures.is_none()
            });
            self.doublings += 1;
        }
    }
}

fn forwarded(report: &Report) -> u64 {
    let uplinks = report.uplinks.iter().filter_map(Uplink::progress);
    uplinks.map(|it| it.forwarded).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_keeps_its_beginning_and_its_gaps() {
        let (mut recording, mut report) = (Recording::default(), Report::default());
        for second in 1..=86_400 {
            report.time_ms = second * 1000;
            recording.handle_report(&report, second as u64 * 20);
            if second == 102 {
                recording.handle_end();
            }
        }
        let points = recording.points;
        assert!((POINTS_MAX / 2..=POINTS_MAX).contains(&points.len()));
        assert_eq!(points[0].time_ms, 2000);
        let figures = Vec::from_iter(points.iter().filter_map(|it| it.figures));
        assert_eq!(figures.len(), points.len() - 1);
        assert!(figures.iter().all(|it| it.in_per_s == 20.0));
    }
}
