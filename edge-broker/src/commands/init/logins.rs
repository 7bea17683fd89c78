//! Creates the device user and the dashboard user for `init`. An existing user keeps its password
//! and rights.

use admin::api::{AddUser, Change, Password, UserInfo, path};
use admin::client::Gateway;
use door::accounts::{DEFAULT, Removal, User};
use door::passwords::draw;
use edge_site::Site;
use host::failure::Failure;
use users::{Removals, Table, USERS};

use crate::config::Config;
use crate::serve::offline;

/// The default user name for devices.
pub const DEVICE_USER: &str = "sensor";
/// The user name for the dashboard.
pub const ADMIN: &str = "admin";

/// All that a Kafka client can have a right to.
const KAFKA: &str = "$kafka/#";

/// A hint on how to add users and a certificate to a gateway that is already set up.
pub const EXTEND_HINT: &str = "to extend it, see edge-broker user add and edge-broker certificate";

/// Fails if the site has several gateways, because they share their site name, users and uplinks.
pub fn check_single(gateways: usize) -> Result<(), Failure> {
    match gateways {
        0 | 1 => Ok(()),
        _ => Err(Failure::refused("this gateway is already part of a site").fix(EXTEND_HINT)),
    }
}

/// Checks that the name is easy to type into a device.
pub fn check_name(name: &str) -> Result<(), Failure> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if (1..=64).contains(&name.len()) && name.chars().all(is_plain) && name != ADMIN {
        return Ok(());
    }
    Err(Failure::usage(format!("--user cannot be {name:?}"))
        .fix("use up to 64 letters, digits, '.', '_' and '-'; admin is for the dashboard"))
}

/// Adds the device user and the dashboard user. Returns their passwords in that order, with `None`
/// for a user that already exists.
pub fn add(
    gateway: Option<&Gateway>,
    config: Config,
    name: &str,
) -> Result<[Option<String>; 2], Failure> {
    let (mut device, mut admin) = (User::default(), User::default());
    device.groups.push(DEFAULT.to_owned());
    // Filters of its own would take it out of `default`, and so override an ACL file.
    device.rules.deny_publish = vec![KAFKA.to_owned()];
    device.rules.deny_subscribe = vec![KAFKA.to_owned()];
    admin.rules.subscribe = ["$admin/#", "$history/#", "$last/#", "#"]
        .map(String::from)
        .into();
    // The right to read a group is the right to reset and delete it.
    admin.rules.deny_subscribe = vec!["$kafka/group/#".to_owned()];
    if let Some(gateway) = gateway {
        return Ok([
            add_via_gateway(gateway, name, device)?,
            add_via_gateway(gateway, ADMIN, admin)?,
        ]);
    }
    offline::with_log_or_create(config, async |site: &Site| {
        check_single(site.members().list.len())?;
        Ok([
            add_to_log(site, name, device).await?,
            add_to_log(site, ADMIN, admin).await?,
        ])
    })
}

/// Adds a user through a running gateway, and returns the password if the user is new.
fn add_via_gateway(gateway: &Gateway, name: &str, user: User) -> Result<Option<String>, Failure> {
    let users: Vec<UserInfo> = gateway.ask(path::USERS, &())?;
    if users.iter().any(|it| it.name == name) {
        return Ok(None);
    }
    let request = AddUser {
        name: name.to_owned(),
        change: Change {
            groups: Some(user.groups),
            subscribe: Some(user.rules.subscribe),
            deny_publish: Some(user.rules.deny_publish),
            deny_subscribe: Some(user.rules.deny_subscribe),
            ..Change::default()
        },
        password: Password::Draw,
    };
    let added: UserInfo = gateway.ask(path::ADD_USER, &request)?;
    Ok(added.password)
}

/// Adds a user directly to the log of a stopped gateway, and returns the password if the user is
/// new.
async fn add_to_log(site: &Site, name: &str, mut user: User) -> Result<Option<String>, Failure> {
    let (table, removals) = (Table::<User>::new(site.clone(), USERS), Removals::of(site));
    let existing = table.get(name).await.map_err(Failure::io)?;
    if existing.as_ref().is_some_and(|it| !it.is_tombstone()) {
        return Ok(None);
    }
    // A tombstone of an older version is the only record of its removal, and is replaced now.
    let removal = removals.last(name, existing.as_deref()).await;
    if let Some(removal @ Removal::UNMARKED) = removal.map_err(Failure::io)? {
        removals
            .add(name, removal.mark)
            .await
            .map_err(Failure::io)?;
    }
    let random = || base::random().map_err(Failure::io);
    let password = draw(random()?);
    user.added_ms = base::wall_ms();
    if !user.set_password(&password, true, [random()?, random()?]) {
        return Err(Failure::io(
            "there is not enough memory to store a password",
        ));
    }
    table.set(name, &user).await.map_err(Failure::io)?;
    Ok(Some(password))
}
