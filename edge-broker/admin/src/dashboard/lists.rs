//! The dashboard's lists that contain no payloads. They hold the same data as the CLI's `--json`
//! output, filtered, sorted and paginated.

use std::collections::BTreeMap;
use std::sync::Arc;

use door::Tls;
use edge_site::state::{GroupState, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ROWS_MAX, history, no_route};
use crate::App;
use crate::api::{List, ListRequest, Named, Setting, SettingSource};
use crate::commands::{self, clients, devices, users};
use crate::http::Refused;
use crate::report::{Report, Topic, Uplink, UplinkTopic};
use crate::rule_reasons::rule_reasons;

/// The body of a route that answers with a list.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PageRequest {
    /// A substring of the name, or a pattern with `*`. Its case and the spaces around it do not
    /// matter. For retained messages it is an MQTT filter.
    /// For the details of one client or topic, it is the exact name.
    pub filter: String,
    pub sort: String,
    /// The number of rows to skip.
    pub skip: usize,
}

impl PageRequest {
    fn pattern(&self) -> String {
        let filter = self.filter.trim();
        if filter.contains('*') {
            filter.to_owned()
        } else {
            format!("*{filter}*")
        }
    }

    /// The equivalent `ListRequest`, which asks for all rows up to the end of this page.
    fn as_list(&self) -> ListRequest {
        ListRequest {
            pattern: self.pattern(),
            count_max: self.skip.saturating_add(ROWS_MAX),
            order: self.sort.parse().unwrap_or_default(),
            topic: None,
            ignores_case: true,
        }
    }

    /// Extracts the requested page from a list that is already filtered and sorted.
    fn paginate<T: Serialize>(&self, list: &List<T>) -> Value {
        let items = list.items.iter().skip(self.skip).take(ROWS_MAX);
        json!({ "total": list.total, "items": Vec::from_iter(items) })
    }

    /// Filters `rows` by name, and extracts the requested page.
    fn filtered_page<T: Serialize>(&self, mut rows: Vec<T>, name: impl Fn(&T) -> &str) -> Value {
        let pattern = self.as_list().matcher();
        rows.retain(|row| pattern.matches(name(row).as_bytes()));
        self.paginate(&List {
            total: rows.len() as u64,
            items: rows,
        })
    }
}

/// Answers the routes that need only the running gateway.
pub async fn answer(app: &App, name: &str, query: &PageRequest) -> Result<Value, Refused> {
    let mut answer = match name {
        "clients" => query.paginate(&clients::all(app, query.as_list()).await),
        "sessions" => query.paginate(&clients::sessions(app, query.as_list()).await),
        "subscriptions" => subscriptions(app, query).await,
        "gone" => query.paginate(&clients::gone(app, &query.as_list())),
        "devices" => query.filtered_page(devices::list(app).await?, |device| &device.name),
        "users" => query.filtered_page(users::list(app).await?, |user| &user.name),
        "groups" => query.filtered_page(users::groups(app).await?, |group| &group.name),
        "consumers" => consumers(app, query).await?,
        "topic" => topic(app, &query.filter).await?,
        "log" => log_lines(query),
        _ => return Err(no_route(name)),
    };
    if matches!(
        name,
        "clients" | "sessions" | "subscriptions" | "gone" | "devices"
    ) && let Some(own) = app.site.members().list.get(&app.site.store_id())
    {
        answer["gateway"] = json!(own.name);
    }
    Ok(answer)
}

/// The report without the list of topics, and with no other list longer than a page.
pub fn overview(report: &Report) -> Value {
    let (in_per_s, topics) = (history::in_per_s(report), report.topics.len());
    let mut short = Report {
        topics: Vec::new(),
        ..report.clone()
    };
    let entries = &mut short.ledger.entries;
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.last_ms));
    entries.truncate(ROWS_MAX);
    short.ledger.lost_offsets.clear();
    short.alarms.truncate(ROWS_MAX);
    for uplink in &mut short.uplinks {
        uplink.topics.retain(|topic| topic.state == "parked");
        uplink.topics.truncate(ROWS_MAX);
    }
    let mut short = json!(short);
    let rules = short.get_mut("rules").and_then(Value::as_array_mut);
    for (row, rule) in rules.into_iter().flatten().zip(&report.rules) {
        row["reasons"] = rule_reasons(&rule.counts).into();
    }
    short["title"] = report.title().into();
    short["totals"] = json!({
        "in_per_s": in_per_s,
        "topics": topics,
        "has_messages": report.topics.iter().any(has_messages),
        "alarms": report.alarms.len(),
        "ledger_entries": report.ledger.entries.len(),
    });
    short
}

/// Whether a client has ever stored a message in a topic.
fn has_messages(topic: &Topic) -> bool {
    !edge_site::is_internal(&topic.name) && topic.partitions.iter().any(|it| it.end > 0)
}

/// Lists the topics. Unless a sort column is chosen, parked topics come first and internal topics
/// last.
pub fn topics(report: &Report, query: &PageRequest) -> Value {
    let worst = worst_uplinks(report);
    let worst_of = |name: &str| worst.get(name).copied();
    let sort_key = |topic: &Topic| match (query.sort.as_str(), worst_of(&topic.name)) {
        ("size", _) => topic.stored_bytes as f64,
        ("rate", _) => topic.in_per_s,
        ("waiting", worst) => worst.map_or(0, |(_, progress)| progress.waiting) as f64,
        (_, Some((_, progress))) if progress.state == "parked" => 1.0,
        _ => -f64::from(edge_site::is_internal(&topic.name)),
    };
    let mut rows: Vec<&Topic> = report.topics.iter().collect();
    rows.sort_by(|a, b| {
        sort_key(b)
            .total_cmp(&sort_key(a))
            .then(a.name.cmp(&b.name))
    });
    let mut page = query.filtered_page(rows, |topic| &topic.name);
    for row in page["items"].as_array_mut().into_iter().flatten() {
        let name = row["name"].as_str().unwrap_or_default().to_owned();
        row["partitions"] = json!(row["partitions"].as_array().map(Vec::len));
        row["is_internal"] = json!(edge_site::is_internal(&name));
        if let Some((uplink, progress)) = worst_of(&name) {
            row["worst"] = json!(progress);
            row["worst"]["uplink"] = json!(uplink.name);
        }
    }
    page
}

/// For each forwarded topic, an uplink that has parked it, or else the one with the largest
/// backlog.
fn worst_uplinks(report: &Report) -> BTreeMap<&str, (&Uplink, &UplinkTopic)> {
    let rank = |topic: &UplinkTopic| (topic.state == "parked", topic.waiting);
    let mut worst = BTreeMap::new();
    for uplink in &report.uplinks {
        for topic in &uplink.topics {
            let entry = worst.entry(topic.name.as_str()).or_insert((uplink, topic));
            if rank(topic) > rank(entry.1) {
                *entry = (uplink, topic);
            }
        }
    }
    worst
}

/// The subscriptions of one client.
async fn subscriptions(app: &App, query: &PageRequest) -> Value {
    let listing = ListRequest {
        pattern: query.filter.clone(),
        count_max: usize::MAX,
        ..ListRequest::default()
    };
    let mut items = clients::subscriptions(app, listing).await.items;
    items.retain(|subscription| subscription.client == query.filter);
    let total = items.len() as u64;
    query.paginate(&List { total, items })
}

async fn topic(app: &App, name: &str) -> Result<Value, Refused> {
    let topic = name.to_owned();
    let mut info = commands::describe(app, &Named { topic }).await?;
    info.partitions.truncate(ROWS_MAX);
    Ok(json!(info))
}

/// Lists the Kafka consumer groups by name. Lag is computed only for the groups on the requested
/// page.
async fn consumers(app: &App, query: &PageRequest) -> Result<Value, Refused> {
    let (pattern, skip) = (query.as_list().matcher(), query.skip);
    let page = move |state: &State| {
        let groups = state.coordinated.groups.iter();
        let groups = groups.filter(|(id, _)| pattern.matches(id.as_bytes()));
        let items = groups.clone().skip(skip).take(ROWS_MAX);
        let items = Vec::from_iter(items.map(|(id, group)| consumer(state, id, group)));
        json!({ "total": groups.count(), "items": items })
    };
    app.site.ask(page).await.map_err(Refused::unavailable)
}

fn consumer(state: &State, id: &str, group: &GroupState) -> Value {
    let mut lags = BTreeMap::<&str, u64>::new();
    for (tp, committed) in &group.offsets {
        if let Some((marks, topic)) = state.partition(*tp).zip(state.topics.get(&tp.topic)) {
            let lag = marks.records_between(committed.offset.max(marks.start), marks.end);
            *lags.entry(&topic.name).or_default() += lag;
        }
    }
    json!({
        "group": id,
        "members": group.generation.members.len() + group.consumers.members.len(),
        "lag": lags.values().sum::<u64>(),
        "topics": BTreeMap::from_iter(lags.iter().take(ROWS_MAX)),
    })
}

/// Lists recent log lines, newest first. If `sort` is `problems`, lists only warnings and errors.
fn log_lines(query: &PageRequest) -> Value {
    let mut lines = host::logger::recent();
    lines.reverse();
    lines.retain(|line| query.sort != "problems" || matches!(&*line.level, "error" | "warn"));
    query.filtered_page(lines, |line| &line.text)
}

/// Lists the settings. If `sort` is `changed`, lists only those that were set explicitly.
pub fn settings(mut all: Vec<Setting>, query: &PageRequest) -> Value {
    all.retain(|setting| query.sort != "changed" || setting.source != SettingSource::Default);
    query.filtered_page(all, |setting| &setting.key)
}

/// The `[[route]]` sections, in the order of the file.
pub fn routes(settings: Vec<Setting>, query: &PageRequest) -> Value {
    let mut routes = BTreeMap::<usize, Value>::new();
    for Setting { key, value, .. } in settings {
        let route_key = key
            .strip_prefix("route[")
            .and_then(|it| it.split_once("]."));
        if let Some((Ok(number), name)) = route_key.map(|(number, name)| (number.parse(), name)) {
            routes.entry(number).or_default()[name] = value;
        }
    }
    let routes = routes.into_values().collect();
    query.filtered_page(routes, |it| it["filter"].as_str().unwrap_or_default())
}

/// Lists every listener, with the expiry time of its certificate.
pub fn doors(app: &App, report: &Report, http_tls: Option<&Arc<Tls>>) -> Value {
    let row = |door: &str, address: &str, tls: Option<&Arc<Tls>>| {
        json!({
            "door": door,
            "address": address,
            "tls": tls.is_some(),
            "certificate_end_s": tls.and_then(|tls| tls.not_after()),
            "certificate_notice_ms": tls.and_then(|tls| tls.expiry()).map(|it| it.notice_ms),
            "fault": tls.and_then(|tls| tls.fault()),
        })
    };
    let mut rows = Vec::new();
    for door in app.broker.open_doors() {
        rows.push(row("MQTT", &door.url, door.tls()));
    }
    for door in app.kafka.listeners() {
        rows.push(row("Kafka", &door.address.to_string(), door.tls()));
    }
    let doors = &report.doors;
    rows.extend(doors.device.iter().map(|at| row("Devices", at, None)));
    rows.extend(doors.http.iter().map(|at| row("HTTP", at, http_tls)));
    rows.extend((!doors.socket.is_empty()).then(|| row("Commands", &doors.socket, None)));
    json!({ "total": rows.len(), "items": rows })
}
