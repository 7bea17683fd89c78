//! Reads the accounts (users, groups, devices and quotas) from a log, so that they can be compared
//! when a gateway joins a site.

mod merge;
pub mod removals;

use std::io;
use std::path::{Path, PathBuf};

use door::accounts::{Group, User};
use edge_site::{OnDamage, Site};
use host::failure::Failure;
use ring::digest::SHA256;
use serde::{Deserialize, Serialize};

pub use self::merge::{Account, AccountId, Accounts, Kind, ended_certificates, warnings, withheld};
use crate::protocol::{decode, encode};
use crate::swap;

const READ_BYTES: usize = 256 << 10;

/// The topics that hold accounts. A record's key is a name, and its value is JSON.
pub const TOPICS: [(&str, Kind); 4] = [
    ("_devices", Kind::Device),
    ("_edge_quotas", Kind::Quota),
    ("_groups", Kind::Group),
    ("_users", Kind::User),
];

/// The accounts in a log, together with the users that password files name.
pub async fn read(
    log: &Site,
    file_users: Vec<String>,
    on_damage: OnDamage,
) -> Result<Accounts, Failure> {
    let mut accounts = Accounts::new();
    for name in file_users {
        accounts.insert((Kind::FileUser, name), Account::of_file());
    }
    for (topic, kind) in TOPICS {
        let mut take = |name, json: Option<&[u8]>| {
            let account = json.and_then(|json| parse(kind, json));
            accounts.insert((kind, name), account.unwrap_or_default());
        };
        each_row(log, topic, on_damage, &mut take).await?;
    }
    Ok(accounts)
}

/// Takes the name of a row, and its JSON unless it was deleted.
type TakeRow<'t> = &'t mut (dyn FnMut(String, Option<&[u8]>) + Send);

/// Reads a table from its oldest record on.
async fn each_row(
    log: &Site,
    topic: &str,
    on_damage: OnDamage,
    take: TakeRow<'_>,
) -> Result<(), Failure> {
    let Some(tp) = log.topics().get(topic).map(|it| it.partition(0)) else {
        return Ok(());
    };
    let (mut next, end) = log
        .marks(tp)
        .map_or((0, 0), |it| (it.start, it.committed_end));
    while next < end {
        let reader = log.partition_reader(tp, on_damage).uncommitted();
        let piece = reader.read(next..end, READ_BYTES).await;
        let piece = piece.map_err(Failure::io)?;
        piece.each_record(&mut |record| {
            let name = String::from_utf8_lossy(record.key.unwrap_or_default());
            take(name.into_owned(), record.value);
        });
        next = piece.offsets.end;
    }
    Ok(())
}

fn parse(kind: Kind, json: &[u8]) -> Option<Account> {
    #[derive(Deserialize)]
    struct Device {
        key: String,
        allow: Vec<String>,
    }
    let mut account = Account {
        is_active: true,
        ..Account::default()
    };
    match kind {
        Kind::User => {
            let user: User = serde_json::from_slice(json).ok()?;
            account.is_active = !user.locked;
            account.credential = user.password.as_ref().map(digest);
            (account.rules, account.groups) = (digest(&user.rules), user.groups);
        }
        Kind::Group => {
            let group: Group = serde_json::from_slice(json).ok()?;
            account.rules = digest(&group);
            account.has_client_ids = !group.client_ids.is_empty();
        }
        Kind::Device => {
            let device: Device = serde_json::from_slice(json).ok()?;
            account.credential = Some(digest(&device.key));
            account.rules = digest(&device.allow);
        }
        Kind::Quota | Kind::FileUser => {}
    }
    Some(account)
}

fn digest(value: &impl Serialize) -> [u8; 8] {
    let digest = ring::digest::digest(&SHA256, &serde_json::to_vec(value).unwrap_or_default());
    digest.as_ref().first_chunk().copied().unwrap_or_default()
}

fn file_users_path(data: &Path) -> PathBuf {
    swap::site(data).join("file-users")
}

/// Saves `names`, the users of the site's password files, to this gateway's data folder. The
/// backfill needs them after the restart, and they are not in the log. An empty list removes the
/// file. Blocks.
pub fn save_file_users(data: &Path, names: &[String]) -> io::Result<()> {
    match names {
        [] => swap::unless_missing(std::fs::remove_file(file_users_path(data))),
        _ => swap::write(&file_users_path(data), &encode(&names)),
    }
}

/// The names that [`save_file_users`] has saved. Blocks.
pub fn saved_file_users(data: &Path) -> Vec<String> {
    decode(&std::fs::read(file_users_path(data)).unwrap_or_default()).unwrap_or_default()
}
