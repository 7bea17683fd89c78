//! `clients`, `sessions`, `subscriptions` and `kick`.

use std::process::ExitCode;

use admin::api::{AskList, Client, Kick, Kicked, List, Session, SessionState, Subscription, path};
use admin::client::Gateway;
use host::failure::Failure;
use host::table::{Align, Table, cell};
use host::units::{show_age, show_bytes, show_count};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::confirm::{confirm, has_terminal};
use super::{print, print_json};
use crate::cli::{ClientsArgs, Common, KickArgs, SessionsArgs, SubscriptionsArgs};

/// Shows who is connected.
pub fn clients(args: &ClientsArgs) -> Result<ExitCode, Failure> {
    let asked = AskList {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        order: args.sort,
        ..AskList::default()
    };
    let none = "no client is connected";
    show(&args.common, path::CLIENTS, &asked, none, shown_clients)
}

/// Shows what is kept for clients.
pub fn sessions(args: &SessionsArgs) -> Result<ExitCode, Failure> {
    let asked = AskList {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        ..AskList::default()
    };
    let none = "no session is kept";
    show(&args.common, path::SESSIONS, &asked, none, shown_sessions)
}

/// Shows who gets which messages.
pub fn subscriptions(args: &SubscriptionsArgs) -> Result<ExitCode, Failure> {
    let asked = AskList {
        pattern: args.pattern.clone(),
        count_max: args.length.count.into(),
        topic: args.topic.clone(),
        ..AskList::default()
    };
    let (path, none) = (path::SUBSCRIPTIONS, "no client subscribed");
    show(&args.common, path, &asked, none, shown_subscriptions)
}

/// Asks for a list, and prints it: as JSON, or as a table for people. `none` = what an empty one
/// means.
pub fn show<T: Serialize + DeserializeOwned>(
    common: &Common,
    path: &str,
    asked: &AskList,
    none: &str,
    table: impl Fn(&[T]) -> Table,
) -> Result<ExitCode, Failure> {
    let list: List<T> = common.gateway()?.ask(path, asked)?;
    if common.json {
        return print_json(&list);
    }
    if list.total == 0 {
        return match asked.pattern.as_str() {
            "*" | "#" => print(&format!("{none}\n")),
            pattern => print(&format!("{none} that fits {pattern}\n")),
        };
    }
    let left_out = list.total.saturating_sub(list.items.len() as u64);
    let end = match left_out {
        0 => String::new(),
        count => format!("… and {} more: -n COUNT shows more\n", show_count(count)),
    };
    print(&format!("{}{end}", table(&list.items)))
}

fn shown_clients(clients: &[Client]) -> Table {
    let mut table = Table::new(&[
        ("CLIENT", Align::Left),
        ("ADDRESS", Align::Left),
        ("MQTT", Align::Left),
        ("CONNECTED", Align::Right),
        ("KEEP-ALIVE", Align::Right),
        ("FILTERS", Align::Right),
        ("IN", Align::Right),
        ("OUT", Align::Right),
        ("UNDER WAY", Align::Right),
        ("HELD", Align::Right),
    ]);
    for client in clients {
        let user = client.user.as_deref();
        let user = user.map_or(String::new(), |user| format!(" ({})", cell(user)));
        let keep_alive = (client.keep_alive_s > 0).then(|| format!("{} s", client.keep_alive_s));
        table.row([
            cell(&client.client) + &user,
            client.address.clone(),
            client.mqtt_version.clone(),
            show_age(client.connected_ms),
            keep_alive.unwrap_or_else(|| "-".to_owned()),
            show_count(client.subscriptions),
            show_count(client.messages_in),
            show_count(client.messages_out),
            show_count(client.under_way),
            show_bytes(client.held_bytes),
        ]);
    }
    table
}

fn shown_sessions(sessions: &[Session]) -> Table {
    let mut table = Table::new(&[
        ("CLIENT", Align::Left),
        ("WAITING", Align::Right),
        ("FILTERS", Align::Right),
        ("STATE", Align::Left),
        ("ENDS IN", Align::Left),
    ]);
    for session in sessions {
        let (state, ends) = state(&session.state);
        let more = if session.more_may_wait { "+" } else { "" };
        table.row([
            cell(&session.client),
            format!("{}{more}", show_count(session.waiting)),
            show_count(session.subscriptions),
            state,
            ends,
        ]);
    }
    table
}

/// A session's state, and the time that it has left if its client stays away.
fn state(state: &SessionState) -> (String, String) {
    match state {
        SessionState::Connected => ("connected".to_owned(), String::new()),
        SessionState::Away {
            away_ms,
            ends_in_ms,
        } => {
            let ends = ends_in_ms.map_or_else(|| "never".to_owned(), show_age);
            (format!("away for {}", show_age(*away_ms)), ends)
        }
        SessionState::Shared {
            sessions,
            connected,
        } => {
            let shared = format!("shared by {sessions}, {connected} connected");
            (shared, String::new())
        }
    }
}

fn shown_subscriptions(subscriptions: &[Subscription]) -> Table {
    let mut table = Table::new(&[
        ("FILTER", Align::Left),
        ("CLIENT", Align::Left),
        ("QOS", Align::Right),
        ("OPTIONS", Align::Left),
    ]);
    for subscription in subscriptions {
        let id = subscription.subscription_id;
        let options = [
            subscription.no_local.then(|| "no-local".to_owned()),
            subscription
                .retain_as_published
                .then(|| "retain-as-published".to_owned()),
            id.map(|id| format!("id={id}")),
        ];
        let options: Vec<String> = options.into_iter().flatten().collect();
        table.row([
            cell(&subscription.filter),
            cell(&subscription.client),
            subscription.qos.to_string(),
            options.join(" "),
        ]);
    }
    table
}

/// Sends clients away. A pattern may stand for more of them than somebody thinks.
pub fn kick(args: &KickArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let mut order = Kick {
        client: args.client.clone(),
        forget: args.forget,
        only_count: true,
    };
    if args.client.contains('*') && !args.yes {
        let concerned: Kicked = gateway.ask(path::KICK, &order)?;
        if !confirm(&format!("send away {}?", counted(&concerned, args.forget)))? {
            return print("nothing was done\n");
        }
    } else if args.forget && !args.yes && has_terminal() && !may_forget(&gateway, &args.client)? {
        return print("nothing was done\n");
    }
    order.only_count = false;
    let kicked: Kicked = gateway.ask(path::KICK, &order)?;
    match args.common.json {
        true => print_json(&kicked),
        false => print(&format!("sent away: {}\n", counted(&kicked, args.forget))),
    }
}

/// Asks before a session ends for which messages wait.
fn may_forget(gateway: &Gateway, client: &str) -> Result<bool, Failure> {
    let asked = AskList {
        pattern: client.to_owned(),
        count_max: 1,
        ..AskList::default()
    };
    let found: List<Session> = gateway.ask(path::SESSIONS, &asked)?;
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

/// `1 client, and 3 sessions end`
fn counted(kicked: &Kicked, forget: bool) -> String {
    let count = |count: u64, what: &str| match count {
        1 => format!("1 {what}"),
        count => format!("{} {what}s", show_count(count)),
    };
    let clients = count(kicked.clients, "client");
    match forget {
        true => format!("{clients}, and end {}", count(kicked.sessions, "session")),
        false => clients,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_says_who_is_missing_and_what_waits() {
        let session = |client: &str, state, more_may_wait| Session {
            client: client.into(),
            state,
            subscriptions: 2,
            waiting: 1_310,
            more_may_wait,
        };
        let away = |ends_in_ms| SessionState::Away {
            away_ms: 11_520_000,
            ends_in_ms,
        };
        let shared = SessionState::Shared {
            sessions: 3,
            connected: 2,
        };
        let table = shown_sessions(&[
            session("hmi", away(Some(60_000)), false),
            session("old", away(None), true),
            session("$share/w/jobs/#", shared, false),
        ]);
        let picture = "\
CLIENT            WAITING   FILTERS   STATE                      ENDS IN
hmi                 1 310         2   away for 3 h 12 min        1 min
old                1 310+         2   away for 3 h 12 min        never
$share/w/jobs/#     1 310         2   shared by 3, 2 connected
";
        assert_eq!(table.to_string(), picture, "\n{table}");
    }
}
