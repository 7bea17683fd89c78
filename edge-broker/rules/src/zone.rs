//! The time zone in which rules know the time of day.

use std::path::Path;
use std::{env, fs};

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::RuleConfig;

/// Noon on 15 January and 15 July 2026, in seconds since 1970.
const WINTER_AND_SUMMER_S: [i64; 2] = [1_768_478_400, 1_784_116_800];

const MACHINES_ZONE: &str = "/etc/localtime";
const REMEDY: &str = "write a name such as \"Europe/Berlin\", and install the package tzdata";

/// A time zone with its name.
#[derive(Debug, Clone, PartialEq)]
pub struct Zone {
    /// A name such as `Europe/Berlin`.
    pub name: String,
    pub(crate) offsets: TimeZone,
}

impl Default for Zone {
    fn default() -> Zone {
        Zone {
            name: "UTC".to_owned(),
            offsets: TimeZone::UTC,
        }
    }
}

impl Zone {
    /// Looks up the value of `site.time_zone`. An error is worded to follow that key's name.
    pub fn of_setting(name: &str) -> Result<Zone, String> {
        let offsets = match name {
            "" => TimeZone::try_system().or_else(|_| without_machines_zone())?,
            _ => TimeZone::get(name)
                .map_err(|_| format!("is {name:?}, which this machine does not know: {REMEDY}"))?,
        };
        let name = offsets.iana_name().map(str::to_owned);
        Ok(Zone {
            name: name.unwrap_or_else(|| name_by_offsets(&offsets)),
            offsets,
        })
    }

    /// The zone in which these rules run, or `None` if none of them needs one.
    pub fn in_force(setting: &str, rules: &[RuleConfig]) -> Option<Zone> {
        let is_needed = rules.iter().any(RuleConfig::needs_time_zone);
        // A zone that cannot be used has kept the configuration from being loaded.
        is_needed.then(|| Zone::of_setting(setting).unwrap_or_default())
    }
}

/// Only a machine that names no zone is in UTC. One whose zone cannot be used is an error.
fn without_machines_zone() -> Result<TimeZone, String> {
    let path = Path::new(MACHINES_ZONE);
    let (source, name) = match env::var_os("TZ") {
        Some(name) => ("TZ", name.into()),
        None if !path.is_symlink() && !path.exists() => return Ok(TimeZone::UTC),
        None => (MACHINES_ZONE, fs::read_link(path).unwrap_or(path.into())),
    };
    // This one needs no file.
    if name.ends_with("UTC") {
        return Ok(TimeZone::UTC);
    }
    Err(format!(
        "is not set, and {source} is {name:?}, which this machine cannot use as a zone: {REMEDY}"
    ))
}

/// A container often has a copy of the machine's zone, without its name.
fn name_by_offsets(zone: &TimeZone) -> String {
    let [winter, summer] = WINTER_AND_SUMMER_S.map(|seconds| {
        let time = Timestamp::from_second(seconds).unwrap_or_default();
        zone.to_offset(time)
    });
    format!("UTC{winter} in January and UTC{summer} in July")
}
