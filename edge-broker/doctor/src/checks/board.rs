//! Checks the power supply of a Raspberry Pi and the temperature of any board, by reading /sys
//! below a given root.

use std::fs;
use std::path::{Path, PathBuf};

use host::table::counted;

use crate::line::Line;
use crate::seen::is_raspberry_pi;

const POWER: &str = "power";
const HEAT: &str = "heat";

/// The firmware's flags, for kernels without the driver `rpi_volt`.
const THROTTLED: &str = "sys/devices/platform/soc/soc:firmware/get_throttled";
const LOW_NOW: u32 = 1;
const LOW_SINCE_BOOT: u32 = 1 << 16;

/// A Raspberry Pi starts to throttle at `WARM_DEGREES` and reaches its limit at `HOT_DEGREES`.
const WARM_DEGREES: i64 = 80;
const HOT_DEGREES: i64 = 85;

/// Checks power and temperature. `drops` is the number of voltage drops in the kernel's log, if
/// that was read.
pub fn check(root: &Path, drops: Option<u64>) -> Vec<Line> {
    let heat = judge_heat(degrees(root), is_raspberry_pi(root));
    vec![judge_power(flags(root), drops), heat]
}

fn read(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim().to_owned())
}

fn folders(class: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(class).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Reads the under-voltage flags. The driver's alarm covers the last two seconds. Its sensor is
/// found by name, because the number varies.
fn flags(root: &Path) -> Option<u32> {
    let is_driver = |sensor: &PathBuf| read(&sensor.join("name")).as_deref() == Some("rpi_volt");
    match folders(&root.join("sys/class/hwmon")).find(is_driver) {
        Some(sensor) => read(&sensor.join("in0_lcrit_alarm"))?.parse().ok(),
        None => u32::from_str_radix(read(&root.join(THROTTLED))?.trim_start_matches("0x"), 16).ok(),
    }
}

fn judge_power(flags: Option<u32>, drops: Option<u64>) -> Line {
    let fix = "use the board's official power supply and a short cable, and give USB devices a \
               powered hub";
    let low = |when: &str| format!("under-voltage {when}, which can damage the SD card");
    match (flags, drops) {
        (Some(flags), _) if flags & LOW_NOW != 0 => Line::fail(POWER, low("right now"), fix),
        (_, Some(drops @ 1..)) => {
            let when = format!("{} since the boot", counted(drops, "time"));
            Line::warn(POWER, low(&when), fix)
        }
        (Some(flags), _) if flags & LOW_SINCE_BOOT != 0 => {
            Line::warn(POWER, low("since the boot"), fix)
        }
        (_, Some(_)) => Line::ok(POWER, "the kernel's log has no under-voltage"),
        (Some(_), None) => Line::ok(POWER, "no under-voltage now; root sees earlier ones, too"),
        (None, None) => Line::skipped(POWER, "only a Raspberry Pi reports under-voltage"),
    }
}

/// The temperature of the hottest zone, in °C. Implausible values are ignored, because a disabled
/// sensor may report anything.
fn degrees(root: &Path) -> Option<i64> {
    let zones = folders(&root.join("sys/class/thermal"));
    let thousandths = zones.filter_map(|zone| read(&zone.join("temp"))?.parse::<i64>().ok());
    let degrees = thousandths.map(|thousandths| thousandths / 1000);
    degrees.filter(|it| (-60..150).contains(it)).max()
}

fn judge_heat(degrees: Option<i64>, is_raspberry_pi: bool) -> Line {
    let Some(degrees) = degrees else {
        return Line::skipped(HEAT, "this machine has no temperature sensor");
    };
    let fix = "add a heat sink or a fan, or let air into the case";
    match degrees {
        HOT_DEGREES.. if is_raspberry_pi => {
            let detail = format!("{degrees} °C: the processor is at its limit, and slowed down");
            Line::fail(HEAT, detail, fix)
        }
        WARM_DEGREES.. => Line::warn(HEAT, format!("{degrees} °C may slow the processor"), fix),
        _ => Line::ok(HEAT, format!("{degrees} °C")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{self, Fail, NotChecked, Ok, Warn};
    use crate::seen::voltage_drops;

    const MODEL: (&str, &str) = (
        "sys/firmware/devicetree/base/model",
        "Raspberry Pi 4 Model B Rev 1.4\0",
    );

    fn lines(files: &[(&str, &str)]) -> Vec<Line> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        check(root.path(), voltage_drops(root.path()))
    }

    #[test]
    fn under_voltage_is_found_in_the_sensor_the_old_flags_and_the_log() {
        let with_sensor = |alarm, log| {
            lines(&[
                ("sys/class/hwmon/hwmon0/name", "cpu_thermal\n"),
                ("sys/class/hwmon/hwmon3/name", "rpi_volt\n"),
                ("sys/class/hwmon/hwmon3/in0_lcrit_alarm", alarm),
                ("dev/kmsg", log),
            ])
            .remove(0)
        };
        assert_eq!(with_sensor("0\n", "6,1,0,-;Booting Linux\n").outcome, Ok);
        assert_eq!(with_sensor("1\n", "").outcome, Fail);
        let log = "2,401,9100000,-;hwmon hwmon3: Undervoltage detected!\n\
                   6,402,9300000,-;hwmon hwmon3: Voltage normalised\n\
                   2,403,9900000,-;Under-voltage detected! (0x00050005)\n";
        let earlier = with_sensor("0\n", log);
        assert!(
            earlier.outcome == Warn && earlier.detail.contains("2 times"),
            "{earlier}"
        );
        let old = |flags| lines(&[(THROTTLED, flags)])[0].outcome;
        assert_eq!(
            ["0\n", "50000\n", "50005\n", "20002\n"].map(old),
            [Ok, Warn, Fail, Ok]
        );
    }

    #[test]
    fn heat_fails_only_where_the_limit_is_known() {
        let heat = |temp, model: (&str, &str)| -> Outcome {
            let zones = [
                ("sys/class/thermal/thermal_zone0/temp", "47400\n"),
                ("sys/class/thermal/thermal_zone1/temp", temp),
                ("sys/class/thermal/cooling_device0/type", "pwm-fan\n"),
                model,
            ];
            lines(&zones)[1].outcome
        };
        let temps = ["79999\n", "80000\n", "85200\n", "255000\n"];
        assert_eq!(temps.map(|temp| heat(temp, MODEL)), [Ok, Warn, Fail, Ok]);
        assert_eq!(heat("95000\n", (MODEL.0, "Some laptop\0")), Warn);
        assert!(lines(&[]).iter().all(|line| line.outcome == NotChecked));
    }
}
