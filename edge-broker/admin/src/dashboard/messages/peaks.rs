//! Downsamples the points of a chart while preserving its peaks.
//!
//! Time is divided into steps, and each step keeps its lowest and its highest point. The step
//! length is a power of two, and steps are aligned to the Unix epoch. Points may therefore arrive
//! in any order and more than once, and the page can merge several responses by the same rule.

/// The maximum number of points in one response.
const POINTS_MAX: usize = 2000;

/// One number in one record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub timestamp_ms: i64,
    /// The partition and the offset, which tell records of the same millisecond apart.
    pub position: (u32, i64),
    pub value: f64,
}

#[derive(Default)]
pub struct Peaks {
    points: Vec<Point>,
    /// The length of a step, or 0 if no downsampling has been needed yet.
    step_ms: i64,
}

impl Peaks {
    pub fn handle_point(&mut self, point: Point) {
        self.points.push(point);
        if self.points.len() > 2 * POINTS_MAX {
            self.downsample();
        }
    }

    /// Returns the points, oldest first, and the length of a step.
    pub fn finish(mut self) -> (Vec<Point>, i64) {
        self.downsample();
        (self.points, self.step_ms)
    }

    fn downsample(&mut self) {
        self.points
            .sort_unstable_by_key(|it| (it.timestamp_ms, it.position));
        self.points.dedup();
        if self.step_ms > 0 {
            self.points = extremes(&self.points, self.step_ms);
        }
        while self.points.len() > POINTS_MAX {
            self.step_ms = (2 * self.step_ms).max(1);
            self.points = extremes(&self.points, self.step_ms);
        }
    }
}

/// Returns the lowest and the highest point of each step. The very first and last points are
/// included too, because the page shows their time and value.
fn extremes(points: &[Point], step_ms: i64) -> Vec<Point> {
    let step_of = |point: &Point| point.timestamp_ms.div_euclid(step_ms);
    let mut chosen = Vec::from_iter(points.first().copied());
    for step in points.chunk_by(|a, b| step_of(a) == step_of(b)) {
        let by_value = |a: &usize, b: &usize| step[*a].value.total_cmp(&step[*b].value);
        let (low, high) = (
            (0..step.len()).min_by(by_value),
            (0..step.len()).max_by(by_value),
        );
        chosen.extend(
            [low.min(high), low.max(high)]
                .into_iter()
                .flatten()
                .map(|at| step[at]),
        );
    }
    chosen.extend(points.last());
    chosen.dedup();
    chosen
}
