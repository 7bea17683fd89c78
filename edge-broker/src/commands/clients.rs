//! `clients`, `sessions`, `subscriptions` and `kick`.

use std::process::ExitCode;

use admin::api::{
    Client, Connected, Gone, Kick, Kicked, List, ListRequest, Session, SessionState, Subscription,
    path,
};
use admin::client::Gateway;
use admin::report::Report;
use door::accounts::Throttled;
use host::failure::Failure;
use host::table::{Table, cell, counted};
use host::units::{short, show_age, show_bytes, show_count, show_time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::confirm::{confirm, has_terminal};
use super::{print, print_json, tell};
use crate::cli::{ClientsArgs, Common, KickArgs, SessionsArgs, SubscriptionsArgs};

/// Lists the connected clients, or with `--gone` those that left or were refused.
pub fn clients(args: &ClientsArgs) -> Result<ExitCode, Failure> {
    print_gateway_note(&args.common)?;
    let request = ListRequest {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        order: args.sort,
        ..ListRequest::default()
    };
    let (common, if_empty) = (&args.common, "no client is connected");
    if args.gone {
        let if_empty = "no client has left or was refused since the start";
        return show(common, path::GONE, &request, if_empty, gone_table);
    }
    match args.all {
        true => show(
            common,
            path::ALL_CLIENTS,
            &request,
            if_empty,
            all_clients_table,
        ),
        false => show(common, path::CLIENTS, &request, if_empty, clients_table),
    }
}

/// Lists the persistent sessions.
pub fn sessions(args: &SessionsArgs) -> Result<ExitCode, Failure> {
    let is_in_site = print_gateway_note(&args.common)?;
    let request = ListRequest {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        ..ListRequest::default()
    };
    let if_empty = match is_in_site {
        true => {
            "clients of other gateways can resume their sessions here,\n\
             but this gateway has no persistent sessions of its own"
        }
        false => "no persistent sessions",
    };
    show(
        &args.common,
        path::SESSIONS,
        &request,
        if_empty,
        sessions_table,
    )
}

/// Lists the subscriptions.
pub fn subscriptions(args: &SubscriptionsArgs) -> Result<ExitCode, Failure> {
    print_gateway_note(&args.common)?;
    let request = ListRequest {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        topic: args.topic.clone(),
        ..ListRequest::default()
    };
    let (path, if_empty) = (path::SUBSCRIPTIONS, "no client subscribed");
    show(&args.common, path, &request, if_empty, subscriptions_table)
}

/// In a site of several gateways, prints a note that the list covers only this gateway's clients.
/// Returns whether it did.
fn print_gateway_note(common: &Common) -> Result<bool, Failure> {
    if common.json {
        return Ok(false);
    }
    let members = common.gateway()?.get::<Report>(path::STATUS)?.members;
    if let Some(own) = members.iter().find(|it| it.is_self && members.len() > 1) {
        let name = base::escape(&own.name);
        tell(&format!(
            "note: these are the clients of {name}; each gateway lists its own\n"
        ));
    }
    Ok(members.len() > 1)
}

/// Requests a list, and prints it as JSON or as a table. `if_empty` is the message for an empty
/// list.
pub fn show<T: Serialize + DeserializeOwned>(
    common: &Common,
    path: &str,
    request: &ListRequest,
    if_empty: &str,
    table: impl Fn(&[T]) -> Table<'_, T>,
) -> Result<ExitCode, Failure> {
    let list: List<T> = common.gateway()?.ask(path, request)?;
    if common.json {
        return print_json(&list);
    }
    if list.total == 0 {
        return match request.pattern.as_str() {
            "*" | "#" => print(&format!("{if_empty}\n")),
            pattern => print(&format!("{if_empty} for {pattern}\n")),
        };
    }
    let left_out = list.total.saturating_sub(list.items.len() as u64);
    let end = match left_out {
        0 => String::new(),
        count => format!("… and {} more: -n COUNT shows more\n", show_count(count)),
    };
    print(&format!("{}{end}", table(&list.items)))
}

fn clients_table(clients: &[Client]) -> Table<'_, Client> {
    Table::of(clients)
        .left("CLIENT", |one| who(&one.client, one.user.as_deref()))
        .left("ADDRESS", |one| &one.address)
        .left("MQTT", |one| &one.mqtt_version)
        .right("CONNECTED", |one| show_age(one.connected_ms))
        .right("KEEP-ALIVE", |one| match one.keep_alive_s {
            0 => "-".to_owned(),
            seconds => format!("{seconds} s"),
        })
        .right("FILTERS", |one| show_count(one.subscriptions))
        .right("IN/s", |one| show_rate(one.in_per_s))
        .right("IN", |one| show_count(one.messages_in))
        .right("OUT", |one| show_count(one.messages_out))
        .right("IN FLIGHT", |one| show_count(one.under_way))
        .right("BUFFER", |one| show_bytes(one.held_bytes))
        .left_if_any("THROTTLED", |one| throttled(one.throttled))
}

fn all_clients_table(clients: &[Connected]) -> Table<'_, Connected> {
    Table::of(clients)
        .left("CLIENT", |one| who(&one.client, one.user.as_deref()))
        .left("ADDRESS", |one| cell(&one.address))
        .left("PROTOCOL", |one| &one.protocol)
        .right("CONNECTED", |one| show_age(one.connected_ms))
        .right("IN/s", |one| show_rate(one.in_per_s))
        .right("IN", |one| show_count(one.messages_in))
        .right("OUT", |one| show_count(one.messages_out))
        .right("BUFFER", |one| {
            one.held_bytes.map_or("-".into(), show_bytes)
        })
        .left_if_any("THROTTLED", |one| throttled(one.throttled))
}

fn show_rate(per_s: f64) -> String {
    short((per_s * 10.0).round() / 10.0)
}

/// Formats a client's throttling, such as `now, 3 min in all`. The result is empty if it was never
/// throttled.
pub(super) fn throttled(throttled: Throttled) -> String {
    let total = show_age(throttled.throttled_ms);
    match throttled.is_throttled {
        true => format!("now, {total} in all"),
        false if throttled.throttled_ms > 0 => format!("{total} in all"),
        false => String::new(),
    }
}

fn gone_table(clients: &[Gone]) -> Table<'_, Gone> {
    Table::of(clients)
        .left("TIME", |one| show_time(one.time_ms))
        .left("KIND", |one| one.door)
        .left("CLIENT", |one| who(&one.client, one.user.as_deref()))
        .left("ADDRESS", |one| cell(&one.address))
        .left("REASON", |one| {
            let event = if one.refused { "refused" } else { "left" };
            let times = match one.count {
                1 => String::new(),
                count => format!(" {} times", show_count(count)),
            };
            format!("{event}{times}: {}", base::escape(&one.reason))
        })
}

/// Formats a client id with its user, such as `press-7 (anna)`.
fn who(client: &str, user: Option<&str>) -> String {
    let client = cell(if client.is_empty() { "-" } else { client });
    match user {
        Some(user) => format!("{client} ({})", cell(user)),
        None => client,
    }
}

fn sessions_table(sessions: &[Session]) -> Table<'_, Session> {
    Table::of(sessions)
        .left("CLIENT", |one| cell(&one.client))
        .right("WAITING", |one| {
            let more = if one.more_may_wait { "+" } else { "" };
            let deliverable = one.waiting.saturating_sub(one.expired);
            format!("{}{more}", show_count(deliverable))
        })
        .left_if_any("EXPIRED", |one| {
            match (one.expired, one.more_may_have_expired) {
                (0, false) => String::new(),
                (count, false) => show_count(count),
                (count, true) => format!("{}+", show_count(count)),
            }
        })
        .right("FILTERS", |one| show_count(one.subscriptions))
        .left("STATE", |one| state(&one.state))
        .left("ENDS IN", |one| match one.state {
            SessionState::Away { ends_in_ms, .. } => ends_in_ms.map_or("never".into(), show_age),
            _ => String::new(),
        })
}

fn state(state: &SessionState) -> String {
    match state {
        SessionState::Connected => "connected".to_owned(),
        SessionState::Away { away_ms, .. } => format!("away for {}", show_age(*away_ms)),
        SessionState::Shared {
            sessions,
            connected,
        } => format!("shared by {sessions}, {connected} connected"),
    }
}

fn subscriptions_table(subscriptions: &[Subscription]) -> Table<'_, Subscription> {
    Table::of(subscriptions)
        .left("FILTER", |one| cell(&one.filter))
        .left("CLIENT", |one| cell(&one.client))
        .right("QOS", |one| one.qos)
        .left("OPTIONS", |one| {
            let id = one.subscription_id.map(|id| format!("id={id}"));
            let options = [
                one.no_local.then_some("no-local"),
                one.retain_as_published.then_some("retain-as-published"),
                id.as_deref(),
            ];
            Vec::from_iter(options.into_iter().flatten()).join(" ")
        })
}

/// Disconnects clients. A pattern needs confirmation, because it may match more clients than
/// intended.
pub fn kick(args: &KickArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let mut request = Kick {
        client: args.client.clone(),
        forget: args.forget,
        only_count: true,
    };
    if args.client.contains('*') && !args.yes {
        let affected: Kicked = gateway.ask(path::KICK, &request)?;
        if !confirm(&format!(
            "disconnect {}?",
            kicked_text(&affected, args.forget, "end")
        ))? {
            return print("nothing was done\n");
        }
    } else if args.forget && !args.yes && has_terminal() && !confirm_forget(&gateway, &args.client)?
    {
        return print("nothing was done\n");
    }
    request.only_count = false;
    let kicked: Kicked = gateway.ask(path::KICK, &request)?;
    let text = kicked_text(&kicked, args.forget, "ended");
    args.common
        .answer(&kicked, |_| format!("disconnected: {text}\n"))
}

/// Asks for confirmation before deleting a session that has queued messages.
fn confirm_forget(gateway: &Gateway, client: &str) -> Result<bool, Failure> {
    let request = ListRequest {
        pattern: client.to_owned(),
        count_max: 1,
        ..ListRequest::default()
    };
    let found: List<Session> = gateway.ask(path::SESSIONS, &request)?;
    let Some(session) = found
        .items
        .iter()
        .find(|one| one.waiting > 0 || one.more_may_wait)
    else {
        return Ok(true);
    };
    let more = if session.more_may_wait {
        " or more"
    } else {
        ""
    };
    let waiting = show_count(session.waiting);
    confirm(&format!(
        "end the session of {client}? Messages that wait for it: {waiting}{more}."
    ))
}

/// Describes what a kick affects, such as `1 client, and end 3 sessions`.
fn kicked_text(kicked: &Kicked, forget: bool, verb: &str) -> String {
    let clients = counted(kicked.clients, "client");
    match forget {
        true => format!(
            "{clients}, and {verb} {}",
            counted(kicked.sessions, "session")
        ),
        false => clients,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sessions_table_shows_offline_clients_and_their_queues() {
        let session = |client: &str, state, more_may_wait| Session {
            client: client.into(),
            state,
            subscriptions: 2,
            waiting: 1_310,
            more_may_wait,
            expired: 0,
            more_may_have_expired: false,
        };
        let away = |ends_in_ms| SessionState::Away {
            away_ms: 11_520_000,
            ends_in_ms,
        };
        let shared = SessionState::Shared {
            sessions: 3,
            connected: 2,
        };
        let sessions = [
            session("hmi", away(Some(60_000)), false),
            session("old", away(None), true),
            session("$share/w/jobs/#", shared, false),
        ];
        let table = sessions_table(&sessions);
        let picture = "\
CLIENT            WAITING   FILTERS   STATE                      ENDS IN
hmi                 1 310         2   away for 3 h 12 min        1 min
old                1 310+         2   away for 3 h 12 min        never
$share/w/jobs/#     1 310         2   shared by 3, 2 connected
";
        assert_eq!(table.to_string(), picture, "\n{table}");
    }
}
