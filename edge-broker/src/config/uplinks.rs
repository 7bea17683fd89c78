//! Combines `[central]` and the `[[uplink]]` sections into one list of uplinks, and validates it.
//!
//! An `[[uplink]]` has one key that names its server, which decides what its other keys are.

use std::path::PathBuf;

use admin::uplinks::{Target, UplinkConfig, UplinkSettings};
use cloud_sync::CentralConfig;
use edge_site::{CENTRAL, CURSORS_MAX, CursorStart};
use toml::{Table, Value};
use uplink::WrongKey;

use super::{Config, KeyLocator, Problem, check, schema};

/// The name of the uplink that `--uplink` or variables add.
pub(super) const UPSTREAM: &str = "upstream";

/// The `[[uplink]]` sections with their positions in the file. One without a server is left out.
pub(super) type Sections = Vec<(usize, UplinkConfig)>;

/// Deserialises the sections, whose values have already been validated.
pub(super) fn typed(tables: Vec<Table>) -> Result<Sections, toml::de::Error> {
    let mut sections = Sections::new();
    for (position, mut table) in tables.into_iter().enumerate() {
        let shared = schema::take::<UplinkSettings>(&mut table);
        let Some(target) = schema::target(table)? else {
            continue;
        };
        let settings = super::typed::from_table(shared)?;
        sections.push((position, UplinkConfig { settings, target }));
    }
    Ok(sections)
}

/// Returns all uplinks, starting with the one named `central`, or else the first Kafka uplink. That
/// uplink's settings are copied into `central`, because acknowledgements and the referee depend on
/// them.
pub(super) fn all(central: &mut CentralConfig, sections: &Sections) -> Vec<UplinkConfig> {
    let central_uplink = (!central.bootstrap.is_empty()).then(|| UplinkConfig {
        settings: UplinkSettings {
            name: CENTRAL.into(),
            start: CursorStart::Oldest,
            backlog_age_s_max: central.backlog_age_s_max,
            ..UplinkSettings::default()
        },
        target: Target::Kafka(central.clone().into()),
    });
    let sections = sections.iter().map(|(_, uplink)| uplink.clone());
    let mut all: Vec<_> = central_uplink.into_iter().chain(sections).collect();
    all.sort_by_key(|one| (one.kafka().is_none(), one.name() != CENTRAL));
    if let Some(first) = all.first().and_then(UplinkConfig::kafka) {
        *central = CentralConfig {
            include: std::mem::take(&mut central.include),
            exclude: std::mem::take(&mut central.exclude),
            ..first.clone()
        };
    }
    all
}

/// Sets the addresses of the uplink `upstream`, which is added if the file has none of that name.
/// Returns its position.
pub(super) fn overlay_flag(values: &mut Table, urls: &[String]) -> Option<usize> {
    urls.first()?;
    let list = values.entry("uplink").or_insert(Value::Array(Vec::new()));
    let list = list.as_array_mut()?;
    let is_upstream = |one: &Value| {
        one.get("name").and_then(Value::as_str) == Some(UPSTREAM) && one.get("mqtt").is_some()
    };
    let position = list.iter().position(is_upstream).unwrap_or(list.len());
    if position == list.len() {
        list.push(Table::from_iter([("name".into(), UPSTREAM.into())]).into());
    }
    let table = list[position].as_table_mut()?;
    let urls: Vec<&str> = urls.iter().map(|url| url.trim()).collect();
    table.insert("mqtt".into(), urls.into());
    check::fill_uplink(table);
    Some(position)
}

/// Everything that is wrong with `[central]` and the sections.
pub(super) fn problems(
    central: &CentralConfig,
    sections: &Sections,
    locator: &KeyLocator<'_>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for WrongKey { key, reason } in central.problems("central.") {
        let key = format!("central.{key}");
        problems.push(locator.problem(&key, format!("{key} {reason}")));
    }
    let mut names = Vec::from_iter((!central.bootstrap.is_empty()).then_some(CENTRAL));
    let mut serving = None;
    for (position, uplink) in sections {
        problems.extend(check_section(*position, uplink, locator));
    }
    for (position, uplink) in sections {
        let mut found = Vec::new();
        if uplink.archive().is_some_and(|it| it.archive.serve_reads)
            && let Some(other) = serving.replace(uplink.name())
        {
            let reason = format!("is true for {other} already: only one archive can serve reads");
            found.push(("serve_reads".into(), reason));
        }
        let earlier = sections.iter().take_while(|it| it.0 < *position);
        found.extend(
            earlier
                .filter_map(|it| check_shared_archive(uplink, &it.1))
                .next(),
        );
        found.extend(check_name(uplink, &names).map(|reason| ("name".into(), reason)));
        found.extend(check_topics(&uplink.settings.topics).map(|reason| ("topics".into(), reason)));
        names.push(uplink.name());
        let located = |(key, reason): (String, String)| located(*position, &key, &reason, locator);
        problems.extend(found.into_iter().map(located));
    }
    problems
}

/// Checks that two archive uplinks do not write the same topic to the same destination, which would
/// store every message twice.
fn check_shared_archive(uplink: &UplinkConfig, other: &UplinkConfig) -> Option<(String, String)> {
    let destination = |it: &UplinkConfig| Some(PathBuf::from(it.archive()?.address()));
    let (own, others) = (&uplink.settings.topics, &other.settings.topics);
    let is_shared = |it: &String| {
        others
            .iter()
            .any(|other| other == it || other == "*" || it == "*")
    };
    let key = if uplink.archive()?.is_folder {
        "folder"
    } else {
        "s3"
    };
    let reason = "too, so it would get messages twice: name another place, or other topics";
    (destination(uplink) == destination(other) && own.iter().any(is_shared))
        .then(|| (key.into(), format!("is that of {} {reason}", other.name())))
}

fn check_topics(topics: &[String]) -> Option<String> {
    (topics.is_empty()).then(|| r#"is empty: name topics, or "*" for all"#.into())
}

/// Validates a single section.
fn check_section(position: usize, uplink: &UplinkConfig, locator: &KeyLocator<'_>) -> Vec<Problem> {
    let mut wrong = uplink.kind().wrong_keys();
    let topics = uplink.settings.topics.iter();
    for filter in topics.filter(|it| it.contains(['/', '#', '+'])) {
        let reason = format!(
            "takes topics of the log, but {filter:?} is an MQTT filter: add a [[route]] with this \
             filter, and name its topic here"
        );
        wrong.push(WrongKey::new("topics", reason));
    }
    let locate = |it: &WrongKey| located(position, &it.key, &it.reason, locator);
    wrong.iter().map(locate).collect()
}

fn check_name(uplink: &UplinkConfig, earlier: &[&str]) -> Option<String> {
    Some(match uplink.name() {
        "" => r#"is missing: give the uplink a name, as in name = "cloud""#.into(),
        CENTRAL if uplink.kafka().is_none() => {
            "is central, which only an uplink to Kafka may be: choose another name".into()
        }
        CENTRAL if earlier.contains(&CENTRAL) => {
            "is central, as is the uplink of [central] or --central: choose another name".into()
        }
        name if earlier.contains(&name) => format!("is {name} twice: choose another name"),
        name if earlier.len() == CURSORS_MAX => {
            format!("is {name}, which is one uplink too many: at most {CURSORS_MAX} are allowed")
        }
        _ => return None,
    })
}

/// Creates a problem at the line of its key, or of the nearest enclosing section if the key is not
/// in the file.
fn located(position: usize, key: &str, reason: &str, locator: &KeyLocator<'_>) -> Problem {
    let path = format!("uplink[{position}].{key}");
    if locator.flagged_uplink == Some(position) && key == "mqtt" {
        return Problem::at("--uplink", 0, &path, format!("the address {reason}"));
    }
    let mut parents = std::iter::successors(Some(&*path), |it| Some(it.rsplit_once('.')?.0));
    let line = parents.find_map(|it| locator.lines.get(it).copied());
    let message = format!("{path} {reason}");
    Problem::at(
        &locator.source.to_string(),
        line.unwrap_or(0),
        &path,
        message,
    )
}

impl Config {
    /// Warns if an archive has `folder_bytes_max` but `site.name` is not set. A new data folder
    /// would get a new site name, and the limit would then miss the earlier objects.
    pub(super) fn unnamed_archive(&self) -> Option<String> {
        let mut archives = self.uplinks.iter().filter_map(UplinkConfig::archive);
        let has_limit = archives.any(|it| it.archive.folder_bytes_max > 0);
        let text = "folder_bytes_max counts only the objects of this site, and a new SD card would \
                    get a new site name: set site.name to the name that edge-broker status shows";
        (has_limit && self.site.name.is_empty()).then(|| text.into())
    }

    /// Whether the ack level `central` can be granted.
    pub fn acknowledges_central(&self) -> bool {
        self.remedy_for_central_acks().is_none()
    }

    /// Returns the configuration change that the ack level `central` needs, if any.
    ///
    /// That level is derived from the uplink's forwarded position, so the uplink must never skip a
    /// record. Only the uplink named `central` starts at the oldest record and runs whatever
    /// version the other gateways have, and only with `hold` does a full log retain records for it.
    pub(super) fn remedy_for_central_acks(&self) -> Option<String> {
        let Some(first) = self.uplinks.first().filter(|one| one.kafka().is_some()) else {
            return Some("name the cluster in central.bootstrap".into());
        };
        let (name, settings) = (first.name(), &first.settings);
        let needs = [
            (name != CENTRAL, r#"name = "central""#),
            (!settings.hold, "hold = true"),
            (
                !settings.topics.iter().any(|it| it == "*"),
                r#"topics = ["*"]"#,
            ),
        ];
        let needs: Vec<_> = needs.iter().filter(|it| it.0).map(|it| it.1).collect();
        (!needs.is_empty()).then(|| {
            let keys = needs.join(" and ");
            format!("the uplink {name} could pass a message by, so give it {keys}")
        })
    }
}

#[cfg(test)]
mod tests;
