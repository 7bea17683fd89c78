//! Checks the data folder's disk for sync latency, daily write volume and eMMC wear.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use admin::report::Report;
use host::machine::{self, Medium};
use host::units::{show_bytes, show_duration};
use rustix::fs::{Mode, OFlags};

use crate::line::Line;
use crate::subject::{State, Subject};

const SYNC: &str = "sync";
const WRITES: &str = "writes";
const WEAR: &str = "wear";

/// A slower sync causes a warning. A typical sync on an SD card takes a tenth of this.
const SYNC_MAX: Duration = Duration::from_millis(100);

/// The default daily write budget, which is assumed for a card that has none configured.
const CARD_BYTES_PER_DAY: u64 = 20_000_000_000;

/// The uptime needed before the write rate can cause a warning. A shorter run is dominated by the
/// start-up.
const UP_S_MIN: u64 = 3600;

/// Checks the disk that holds a folder.
pub fn check(subject: &Subject, folder: &Path) -> Vec<Line> {
    let medium = machine::medium(folder);
    let sync = match &subject.state {
        State::Running(report) => report.log.sync_us_p50.map(Duration::from_micros),
        State::Stopped => measure_sync(folder),
        State::Silent | State::Hidden => None,
    };
    let writes = judge_writes(subject.report(), &medium);
    vec![
        judge_sync(sync),
        writes,
        check_emmc(Path::new("/"), &medium),
    ]
}

/// Measures the median of five syncs, on an unnamed temporary file that leaves nothing behind.
fn measure_sync(folder: &Path) -> Option<Duration> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(folder, flags, Mode::WUSR).ok()?);
    let mut times = [Duration::ZERO; 5];
    for time in &mut times {
        file.write_all_at(&[1; 4096], 0).ok()?;
        let started = Instant::now();
        file.sync_data().ok()?;
        *time = started.elapsed();
    }
    times.sort();
    Some(times[2])
}

fn judge_sync(time: Option<Duration>) -> Line {
    let Some(time) = time else {
        return Line::skipped(SYNC, "no sync could be measured");
    };
    let detail = format!("a sync takes {}", show_duration(time));
    match time > SYNC_MAX {
        true => Line::warn(
            SYNC,
            format!("{detail}, and every acknowledgement waits for one"),
            "stop other programs that write to this disk, or use a faster SD card or an SSD",
        ),
        false => Line::ok(SYNC, detail),
    }
}

fn judge_writes(report: Option<&Report>, medium: &Medium) -> Line {
    let measured = report.and_then(|report| Some((report, report.disk.written_bytes_per_day?)));
    let Some((report, per_day)) = measured else {
        return Line::skipped(WRITES, "available once the gateway has run for a minute");
    };
    let budget = match (report.disk.written_bytes_per_day_max, medium) {
        (0, Medium::Card(_)) => CARD_BYTES_PER_DAY,
        (0, _) => u64::MAX,
        (budget, _) => budget,
    };
    let detail = format!("the gateway writes {} a day", show_bytes(per_day));
    // Allow a margin, because even a gateway that follows its budget ends up slightly above it.
    match per_day / 3 * 2 > budget && report.up_s >= UP_S_MIN {
        true => Line::warn(
            WRITES,
            format!("{detail}, far more than {}", show_bytes(budget)),
            "set storage.wear_gb_per_day, raise storage.commit_interval_ms_max, or use an SSD",
        ),
        false => Line::ok(WRITES, detail),
    }
}

/// Reads the wear estimates that an eMMC of version 5.0 or later reports.
fn check_emmc(root: &Path, medium: &Medium) -> Line {
    let Medium::Card(name) = medium else {
        return Line::skipped(WEAR, medium.to_string());
    };
    let device = root.join("sys/block").join(name).join("device");
    // Older kernels write `pre_eol_info` without 0x.
    let worst = |file| {
        let text = fs::read_to_string(device.join(file)).unwrap_or_default();
        let words = text.split_whitespace();
        let numbers = words.flat_map(|word| u8::from_str_radix(word.trim_start_matches("0x"), 16));
        numbers.max().unwrap_or(0)
    };
    judge_emmc(name, worst("life_time"), worst("pre_eol_info"))
}

/// Evaluates an eMMC's wear estimates. `tenth` is the lifetime used, in steps of 10 % from 1 to 10,
/// or 11 if it is exceeded. `spare` is normally 1, 2 when 80 % of the spare blocks are used, and 3
/// when nearly all are. For both, 0 means unknown.
fn judge_emmc(name: &str, tenth: u8, spare: u8) -> Line {
    let life = match tenth {
        1..=10 => format!(
            "has used {} to {} % of its life",
            (tenth - 1) * 10,
            tenth * 10
        ),
        11 => "is beyond the end of its life".to_owned(),
        _ if (1..=3).contains(&spare) => "gives no estimate of its life".to_owned(),
        _ => {
            return Line::skipped(
                WEAR,
                format!(
                    "{name} does not report its wear; SD cards never \
                                                 do"
                ),
            );
        }
    };
    let blocks = match spare {
        2 => ", and 80 % of its spare blocks are gone",
        3 => ", and nearly all of its spare blocks are gone",
        _ => "",
    };
    let detail = format!("the eMMC {name} {life}{blocks}");
    let fix = "make a backup, and move the data folder to another disk or replace the module";
    match (tenth, spare) {
        (11, _) | (_, 3) => Line::fail(WEAR, detail, fix),
        (9 | 10, _) | (_, 2) => Line::warn(WEAR, detail, fix),
        _ => Line::ok(WEAR, detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, NotChecked, Ok, Warn};

    fn card() -> Medium {
        Medium::Card("mmcblk0".into())
    }

    #[test]
    fn an_emmc_is_judged_by_the_worse_of_its_estimates() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(
            check_emmc(root.path(), &card()).outcome,
            NotChecked,
            "an SD card"
        );
        let device = root.path().join("sys/block/mmcblk0/device");
        fs::create_dir_all(&device).unwrap();
        for (life, spare, outcome, words) in [
            ("0x01 0x02\n", "0x01\n", Ok, "10 to 20 %"),
            ("0x01 0x0a\n", "0x01\n", Warn, "90 to 100 %"),
            ("0x03 0x00\n", "02\n", Warn, "80 % of its spare blocks"),
            ("0x0b 0x01\n", "0x01\n", Fail, "beyond the end"),
            ("0x00 0x00\n", "0x03\n", Fail, "nearly all"),
            ("0x00 0x00\n", "0x00\n", NotChecked, "does not report"),
        ] {
            fs::write(device.join("life_time"), life).unwrap();
            fs::write(device.join("pre_eol_info"), spare).unwrap();
            let line = check_emmc(root.path(), &card());
            assert!(
                line.outcome == outcome && line.detail.contains(words),
                "{line}"
            );
        }
    }

    #[test]
    fn heavy_writes_count_on_a_card_and_after_an_hour() {
        let outcome = |up_s, medium: Medium| {
            let mut report = Report::default();
            (report.up_s, report.disk.written_bytes_per_day) = (up_s, Some(86_000_000_000));
            judge_writes(Some(&report), &medium).outcome
        };
        assert_eq!(outcome(7200, card()), Warn);
        assert_eq!(outcome(90, card()), Ok);
        assert_eq!(outcome(7200, Medium::Other("sda".into())), Ok);
    }

    #[test]
    fn a_slow_sync_is_a_warning_and_measuring_it_leaves_no_file() {
        assert_eq!(judge_sync(Some(Duration::from_millis(400))).outcome, Warn);
        assert_eq!(judge_sync(Some(Duration::from_millis(12))).outcome, Ok);
        let folder = tempfile::tempdir().unwrap();
        measure_sync(folder.path());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
