//! Images of a recording: each one is written out, and a gateway is started on it.
//!
//! `power_cut` and `sessions` say what has to be true there. A failing image is kept and its folder
//! named.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use test_support::image::{Data, Disk, Names, PAIRS};
use test_support::recording::{Folder, Recording};
use test_support::{proved, scratch_in_memory};

/// Results of the images of one or more recordings.
#[derive(Default)]
pub struct Tally {
    images: usize,
    in_doubt: usize,
    slowest_start: Duration,
    failed: Vec<String>,
    per_pair: BTreeMap<String, usize>,
}

/// Gateways started at a time: the machine has two cores.
const PARALLEL: usize = 2;

impl Tally {
    /// Calls `check` with images of a recording, `per_pair` for each pair of rules, each cut before
    /// some event that is not before `from`. It gets the folder and the number of the event, gives
    /// back how long the gateway took to start, and panics if something is wrong.
    pub fn check(
        &mut self,
        recording: &Recording,
        (per_pair, from, seed): (usize, usize, u64),
        check: impl Fn(&Path, usize) -> Duration + Sync,
    ) {
        let cuts = |rng: &mut _| recording.cuts(per_pair, from, rng);
        self.check_at(recording, seed, cuts, check);
    }

    /// The same with the cuts that `cuts` draws for each pair of rules.
    pub fn check_at(
        &mut self,
        recording: &Recording,
        seed: u64,
        cuts: impl Fn(&mut fastrand::Rng) -> Vec<usize>,
        check: impl Fn(&Path, usize) -> Duration + Sync,
    ) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut plan: Vec<(usize, Data, Names)> = Vec::new();
        for (data, names) in PAIRS {
            let cuts = cuts(&mut rng).into_iter();
            plan.extend(cuts.map(|cut| (cut, data, names)));
        }
        plan.sort_by_key(|(cut, ..)| *cut);
        let mut disk = Disk::before(recording, seed);
        for chunk in plan.chunks(PARALLEL) {
            let draw = |(cut, data, names): &(usize, Data, Names)| {
                disk.advance_to(*cut);
                self.in_doubt += usize::from(disk.in_doubt() > 0);
                let pair = self.per_pair.entry(format!("{data:?} {names:?}"));
                *pair.or_default() += 1;
                let about = format!("cut {cut} {data:?} {names:?} seed {seed}");
                (disk.image(*data, *names), *cut, about)
            };
            let jobs: Vec<_> = chunk.iter().map(draw).collect();
            self.images += jobs.len();
            std::thread::scope(|scope| {
                let check = &check;
                let run = |job| scope.spawn(move || check_image(job, check));
                let running: Vec<_> = jobs.iter().map(run).collect();
                for outcome in running {
                    match outcome.join().expect("a check") {
                        Ok(start) => self.slowest_start = self.slowest_start.max(start),
                        Err(why) => self.failed.push(why),
                    }
                }
            });
        }
    }

    /// Says what was proved; fails with the images that were not all right.
    pub fn report(&self, about: &str, checked: &str) {
        proved!(
            "{about}{} power-cut images ({} of each of {} pairs, {} with unsynced writes) opened, \
             {checked}, slowest start {} ms",
            self.images,
            self.images / self.per_pair.len().max(1),
            self.per_pair.len(),
            self.in_doubt,
            self.slowest_start.as_millis()
        );
        let failed = &self.failed;
        assert!(failed.is_empty(), "{} failed: {failed:#?}", failed.len());
    }
}

/// Writes one image out and checks it.
fn check_image(
    (image, cut, about): &(Folder, usize, String),
    check: &(impl Fn(&Path, usize) -> Duration + Sync),
) -> Result<Duration, String> {
    let scratch = scratch_in_memory();
    let dir = scratch.path().join("data");
    image.write(&dir);
    let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(&dir, *cut)));
    checked.map_err(|panic| {
        let why = panic.downcast_ref::<String>().cloned().unwrap_or_default();
        let kept = scratch.keep();
        let _ = std::fs::remove_dir_all(&dir);
        image.write(&kept.join("as-it-was"));
        format!("{about}: image in {}: {why}", kept.display())
    })
}
