//! `import mosquitto-db`: imports Mosquitto's retained messages, sessions and queued messages into
//! the running gateway.
//!
//! ```text
//! mosquitto.db ─▶ import: parsed and converted ─▶ in batches ─▶ gateway ─▶ summary
//! ```

use std::collections::HashSet;
use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;

use admin::api::{
    MESSAGE_BODY_BYTES_MAX, Setting, StoredMessage, StoredSession, TakeOver, TakenOver, path,
};
use admin::client::Gateway;
use host::failure::{Exit, Failure};
use host::machine;
use serde::Serialize;

use crate::cli::MosquittoDbArgs;
use crate::import::{self, Kind, Stored, Summary, Waiting};

/// The approximate maximum size of one request.
const REQUEST_BYTES: usize = 1 << 20;
/// The maximum number of items in one request.
const REQUEST_COUNT_MAX: usize = 1000;
/// The allowance for the JSON that surrounds the items of a request.
const ENVELOPE_BYTES: usize = 100;

/// Imports everything that the gateway does not already have.
pub fn run(args: &MosquittoDbArgs) -> Result<ExitCode, Failure> {
    let file = &args.file;
    let bytes = std::fs::read(file).map_err(|error| cannot_read(args, &error))?;
    let mut database = import::read_database(&bytes).map_err(|unreadable| {
        let text = format!("{unreadable}: {}", file.display());
        Failure::io(text).fix(unreadable.remedy())
    })?;
    if !args.anyway {
        check_is_newest(file, database.is_final)?;
    }
    let gateway = args.common.gateway()?;
    let settings: Vec<Setting> = gateway.ask(path::SETTINGS, &())?;
    database.note_bridges(&local_client_ids(&settings));
    let mut summary = Summary::default();
    let stored = import::stored(&database, base::wall_ms() / 1000, &mut summary);
    take_over(&gateway, stored, &mut summary)?;
    args.common.answer(&summary, Summary::text)
}

/// The ids of the Mosquitto bridges that the gateway's uplinks name.
fn local_client_ids(settings: &[Setting]) -> Vec<&str> {
    let is_id = |it: &&Setting| it.key.ends_with(".local_client_id");
    let ids = settings.iter().filter(is_id).flat_map(Setting::texts);
    ids.filter(|id| !id.is_empty()).collect()
}

/// Returns the hint for a file that belongs to another user. It gives the program's full path,
/// because sudo does not search this user's `PATH`.
pub(super) fn as_root(arguments: &str) -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "edge-broker".into());
    let program = import::shell_word(&program);
    format!("it belongs to another user: sudo {program} {arguments}")
}

fn cannot_read(args: &MosquittoDbArgs, error: &std::io::Error) -> Failure {
    let file = &args.file;
    let text = format!("cannot read {}: {error}", file.display());
    let failure = Failure::io(text);
    match error.kind() {
        ErrorKind::PermissionDenied => {
            // Name the data folder explicitly, because root has a different default.
            let data = args.common.data_folder().unwrap_or_else(|_| "DIR".into());
            let anyway = if args.anyway { " --anyway" } else { "" };
            failure.fix(as_root(&(import::database_command(file, &data) + anyway)))
        }
        _ => failure
            .fix("mosquitto writes it when it stops, if its configuration says `persistence true`")
            .fix("its folder is persistence_location there: edge-broker import mosquitto-db FILE"),
    }
}

/// Fails if the database may be out of date. A running Mosquitto saves it only periodically, so it
/// is complete only after a shutdown.
fn check_is_newest(file: &Path, is_final: bool) -> Result<(), Failure> {
    let owner = machine::processes("mosquitto").into_iter().find(|owner| {
        let theirs = import::database_of(&owner.arguments);
        let theirs = theirs.and_then(|theirs| theirs.canonicalize().ok());
        theirs.is_some_and(|theirs| file.canonicalize().is_ok_and(|ours| ours == theirs))
    });
    let text = match &owner {
        Some(owner) => format!("mosquitto still runs (pid {}), and has newer", owner.pid),
        None if !is_final => "mosquitto wrote this while it ran, and may have had newer".to_owned(),
        None => return Ok(()),
    };
    let text = format!("{text} messages than {}", file.display());
    Err(Failure::new(Exit::UNAVAILABLE, text)
        .fix("stop it, it then writes all that it has: sudo systemctl disable --now mosquitto")
        .fix("or, if there is nothing newer to be had, take the file as it is: --anyway"))
}

fn take_over(gateway: &Gateway, stored: Stored, summary: &mut Summary) -> Result<(), Failure> {
    let topic = |message: &StoredMessage| message.topic.clone();
    let client = |session: &StoredSession| session.client.clone();
    let Stored {
        retained,
        sessions,
        waiting,
    } = stored;
    for (topic, outcome) in send(gateway, retained, TakeOver::Retained, topic)? {
        summary.note(Kind::Retained, &topic, &outcome);
    }
    let mut adopted = HashSet::new();
    for (client, outcome) in send(gateway, sessions, TakeOver::Sessions, client)? {
        summary.note(Kind::Session, &client, &outcome);
        if outcome == TakenOver::Done {
            adopted.insert(client);
        }
    }
    let waiting = deliverable(waiting, &adopted, summary);
    let sent = send(gateway, waiting, TakeOver::Waiting, topic).map_err(|failure| {
        failure
            .fix("messages that waited for clients are missing, and would not come another time")
            .fix("to start over, end these sessions first: edge-broker kick CLIENT --forget")
    });
    for (topic, outcome) in sent? {
        summary.note(Kind::Waiting, &topic, &outcome);
    }
    Ok(())
}

/// Selects the queued messages of the sessions that this run has imported, so that a second run
/// does not duplicate them.
fn deliverable(
    waiting: Vec<Waiting>,
    adopted: &HashSet<String>,
    summary: &mut Summary,
) -> Vec<StoredMessage> {
    let mut deliverable = Vec::with_capacity(waiting.len());
    for Waiting {
        mut message,
        is_for_all,
    } in waiting
    {
        message.only_for.retain(|client| adopted.contains(client));
        if message.only_for.is_empty() {
            let why = "the session that it waited for did not come over";
            summary.leave_out(Kind::Waiting, &message.topic, why);
            continue;
        }
        if is_for_all {
            message.only_for.clear();
        }
        deliverable.push(message);
    }
    deliverable
}

/// Sends items in as many requests as needed, and returns the name and outcome of each item.
fn send<T: Serialize>(
    gateway: &Gateway,
    items: Vec<T>,
    to_request: impl Fn(Vec<T>) -> TakeOver,
    name: impl Fn(&T) -> String,
) -> Result<Vec<(String, TakenOver)>, Failure> {
    let fits = |item: &T| json_bytes(item) < MESSAGE_BODY_BYTES_MAX - ENVELOPE_BYTES;
    let (fitting, too_large): (Vec<T>, Vec<T>) = items.into_iter().partition(fits);
    let refused = |item: &T| {
        let why = "it is larger than the gateway takes from a command";
        (name(item), TakenOver::Refused(why.to_owned()))
    };
    let mut outcomes: Vec<_> = too_large.iter().map(refused).collect();
    for request in requests(fitting) {
        let names: Vec<String> = request.iter().map(&name).collect();
        let answer: Vec<TakenOver> = gateway.ask(path::TAKE_OVER, &to_request(request))?;
        outcomes.extend(names.into_iter().zip(answer));
    }
    Ok(outcomes)
}

fn requests<T: Serialize>(items: Vec<T>) -> Vec<Vec<T>> {
    let (mut requests, mut bytes): (Vec<Vec<T>>, usize) = (Vec::new(), 0);
    for item in items {
        let size = json_bytes(&item);
        let has_capacity =
            |last: &&mut Vec<T>| bytes + size <= REQUEST_BYTES && last.len() < REQUEST_COUNT_MAX;
        match requests.last_mut().filter(has_capacity) {
            Some(last) => last.push(item),
            None => {
                requests.push(vec![item]);
                bytes = 0;
            }
        }
        bytes += size;
    }
    requests
}

fn json_bytes(item: &impl Serialize) -> usize {
    serde_json::to_vec(item).map_or(usize::MAX, |json| json.len())
}
