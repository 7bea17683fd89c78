//! Exports the records of an archive. Objects are found by listing the bucket or folder, so neither
//! a gateway nor its data folder is needed.

use std::sync::Arc;

use base::percent_decode;
use host::failure::{Exit, Failure};
use host::nearest::nearest;
use uplink::{Kind, Label};

use super::config::ArchiveConfig;
use super::name::{Day, Name, topic_folder};
use super::object;
use super::store::{Listed, Store};
use crate::line::Line;
use crate::schedule::Fault;
use crate::sort::sort;

/// The objects to read.
pub struct Selection<'a> {
    /// One topic. `None` means all.
    pub topic: Option<&'a str>,
    /// One site. `None` means the only one that has objects.
    pub site: Option<&'a str>,
    /// Days that end before this time are left out.
    pub since_ms: Option<i64>,
}

/// An export in progress, which reads objects in order of topic, partition and offset.
pub struct Export {
    store: Store,
    site: String,
    topics: Vec<String>,
    /// The remaining objects in reverse order, each with its index into `topics`.
    objects: Vec<(usize, Listed)>,
    bytes: u64,
    bytes_done: u64,
    /// The number of objects whose offsets overlap those of the preceding object.
    pub overlaps: u64,
}

fn failure(fault: Fault) -> Failure {
    Failure {
        fixes: fault.problem.remedies,
        ..Failure::new(Exit::UNAVAILABLE, fault.problem.message)
    }
}

fn decoded(name: &str) -> String {
    percent_decode(name.as_bytes())
}

impl Export {
    /// Lists the archive of an uplink.
    pub async fn list(
        config: &ArchiveConfig,
        uplink: &str,
        selection: &Selection<'_>,
    ) -> Result<Export, Failure> {
        let label = Label::new(uplink, config.protocol());
        let store = Store::new(config, &label, &Arc::default());
        let topics = topics(&store, selection.topic).await?;
        let site = site(&store, &topics, selection.site).await?;
        let first_day = selection.since_ms.map(Day::of).unwrap_or_default();
        let mut objects = Vec::new();
        for (topic_index, topic) in topics.iter().enumerate() {
            let mut topic_objects = Vec::new();
            let days = store.days(topic, &site).await.map_err(failure)?;
            for day in days.into_iter().filter(|day| *day >= first_day) {
                let listed = store.objects((topic, &site, day), None).await;
                topic_objects.extend(listed.map_err(failure)?);
            }
            objects.extend(in_order(topic_objects).map(|listed| (topic_index, listed)));
        }
        let overlaps = objects
            .windows(2)
            .map(|pair| (pair[0].1.file, pair[1].1.file));
        let overlaps = overlaps.filter(|(one, other)| one.tp == other.tp && other.from < one.next);
        let overlaps = overlaps.count() as u64;
        objects.reverse();
        Ok(Export {
            bytes: objects.iter().map(|(_, listed)| listed.bytes).sum(),
            bytes_done: 0,
            store,
            site,
            topics,
            objects,
            overlaps,
        })
    }

    /// The percentage of bytes read so far.
    pub fn percent(&self) -> u64 {
        self.bytes_done * 100 / self.bytes.max(1)
    }

    /// Calls `show` for each line of the next object. Returns `None` at the end, and otherwise
    /// whether the object was readable. No line of a damaged object is shown.
    pub async fn next(
        &mut self,
        show: &mut dyn FnMut(Line),
    ) -> Result<Option<Result<(), String>>, Failure> {
        let Some((topic_index, listed)) = self.objects.pop() else {
            return Ok(None);
        };
        self.bytes_done += listed.bytes;
        let topic = &self.topics[topic_index];
        let name: Name = listed.name(topic, &self.site);
        let body = self.store.get(&name).await.map_err(failure)?;
        let read = body.ok_or("it was deleted while the export ran".to_owned());
        let read = read.and_then(|body| {
            // Validate the whole object before showing any of it.
            object::read(&name.file, &body, &mut drop)?;
            // On FAT, topics whose names differ only in case share a folder.
            let mut show_if_topic = |line: Line| (line.topic == *topic).then(|| show(line));
            object::read(&name.file, &body, &mut |line| _ = show_if_topic(line))
        });
        Ok(Some(read.map_err(|why| format!("{}: {why}", name.path()))))
    }
}

/// Sorts a topic's objects by partition and offset. A topic that was deleted and recreated has
/// several ids, and the objects of the earlier id come first.
fn in_order(mut objects: Vec<Listed>) -> impl Iterator<Item = Listed> {
    let mut ids = Vec::new();
    for listed in &objects {
        if !ids.contains(&listed.file.tp.topic) {
            ids.push(listed.file.tp.topic);
        }
    }
    sort(&mut objects);
    let of_id = |id| objects.iter().filter(move |it| it.file.tp.topic == id);
    Vec::from_iter(ids.into_iter().flat_map(of_id).copied()).into_iter()
}

async fn topics(store: &Store, wanted: Option<&str>) -> Result<Vec<String>, Failure> {
    let all = store.folders("").await.map_err(failure)?;
    let mut all: Vec<String> = all.iter().map(|name| decoded(name)).collect();
    all.retain(|name| edge_site::check_topic_name(name).is_ok());
    match wanted {
        None => Ok(all),
        Some(name) if all.iter().any(|it| it.eq_ignore_ascii_case(name)) => Ok(vec![name.into()]),
        Some(name) => Err(unknown("topic", name, &all)),
    }
}

async fn site(store: &Store, topics: &[String], wanted: Option<&str>) -> Result<String, Failure> {
    let mut all = Vec::new();
    for topic in topics {
        let folders = store.folders(&topic_folder(topic)).await.map_err(failure)?;
        let names = folders.iter().filter_map(|it| it.strip_prefix("site="));
        all.extend(names.map(decoded));
    }
    sort(&mut all);
    all.dedup();
    match (wanted, &all[..]) {
        (Some(name), _) if all.iter().any(|it| it == name) => Ok(name.into()),
        (Some(name), _) => Err(unknown("site", name, &all).fix("choose one with --site")),
        (None, []) => Err(Failure::refused("the archive has no objects")),
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(Failure::usage("the archive has several sites")
            .fix(format!("choose one with --site: {}", short_list(&all)))),
    }
}

fn unknown(what: &str, name: &str, all: &[String]) -> Failure {
    let fix = match nearest(name, all.iter().map(String::as_str)) {
        Some(near) => format!("did you mean {near}?"),
        None if all.is_empty() => {
            "it is empty; to write what waits: edge-broker uplink flush NAME".into()
        }
        None => format!("it has {}", short_list(all)),
    };
    Failure::refused(format!("the archive has no such {what}: {name}")).fix(fix)
}

fn short_list(all: &[String]) -> String {
    let more = if all.len() > 20 { ", …" } else { "" };
    format!("{}{more}", all[..all.len().min(20)].join(", "))
}
