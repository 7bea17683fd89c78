//! Commands that manage users, groups and their rights.
//!
//! A change is stored first and then takes effect, including for clients that are already
//! connected.
//!
//! A user that is given its own filters leaves the group `default`, and gets a copy of that group's
//! deny rules.

mod example;

use base::background;
use door::Anonymous;
use door::accounts::{ANONYMOUS, DEFAULT, Group, Removal, User};
use door::passwords::{PASSWORD_BYTES_MAX, draw};
use door::quota::{Holder, Limit, QuotaChange};
use door::rights::{Realm, Rules};
use edge_site::TopicError;
use host::nearest::suggest;
use hyper::StatusCode;
use settings::shell_word;
use users::FileUser;

use super::refuse_topic;
use crate::App;
use crate::api::{
    AddUser, ByName, Change, GroupInfo, NewPassword, Password, SetGroup, SetUser, UserInfo,
};
use crate::http::Refused;
use crate::level::Level;

/// Longest name of a user or a group.
const NAME_BYTES_MAX: usize = 64;

/// Adds a user. A generated password is returned in the response, and never shown again.
pub async fn add(app: &App, mut request: AddUser) -> Result<UserInfo, Refused> {
    let quota = take_quota(&mut request.change)?;
    check_name("user", &request.name)?;
    let name = &request.name;
    let before = app.users.users.get(name).await.map_err(registry_error)?;
    if before.is_some_and(|user| !user.is_tombstone()) {
        let text = format!("this user already exists: {name}");
        let name = shell_word(name);
        return Err(Refused::conflict(text)
            .fix(format!(
                "for more rights: edge-broker user set {name} --add --publish FILTER"
            ))
            .fix(format!(
                "for a new password (disconnects its clients): edge-broker user password {name}"
            )));
    }
    let mut user = User {
        groups: vec![DEFAULT.to_owned()],
        added_ms: base::wall_ms(),
        ..User::default()
    };
    apply(app, request.change, &mut user).await?;
    // A tombstone of an older version is the only record of its removal, and is replaced now.
    if let Some(removal @ Removal::UNMARKED) = last_removal(app, name).await? {
        store_removal(app, name, removal.mark).await?;
    }
    let accounts = &app.users.accounts;
    let checks = || {
        (
            accounts.tables().has_passwords(),
            accounts.in_effect(Anonymous::Auto),
        )
    };
    let before = checks();
    let added = store_with_password(app, name, user, request.password, quota).await?;
    Ok(UserInfo {
        is_first: checks() != before,
        ..added
    })
}

/// Stores a user with a new password. The result includes an example of how to connect.
async fn store_with_password(
    app: &App,
    name: &str,
    user: User,
    password: Password,
    quota: QuotaChange,
) -> Result<UserInfo, Refused> {
    let (user, generated) = with_password(user, password).await?;
    set_quota(app, Holder::User(name), quota).await?;
    store(app, name, &user).await?;
    Ok(UserInfo {
        password: generated,
        ..example::add_to(app, &user, info(app, name, &user))
    })
}

/// Lists all users by name, including those from password files. A user added by command hides file
/// users of the same name.
pub async fn list(app: &App) -> Result<Vec<UserInfo>, Refused> {
    let users = app.users.users.all().await.map_err(registry_error)?;
    catch_up(app).await;
    let file_users = app.users.of_files().into_iter();
    let file_users = file_users.filter(|one| !users.contains_key(&one.name));
    let file_users = file_users.map(|one| file_user_info(app, one));
    let added = users.iter().filter(|(_, user)| !user.is_tombstone());
    let added = added.map(|(name, user)| info(app, name, user));
    let mut all: Vec<UserInfo> = added.chain(file_users).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

/// Changes the rights or the quota of a user, or locks it. For a user from a password file, only
/// the quota can be changed.
pub async fn set(app: &App, mut request: SetUser) -> Result<UserInfo, Refused> {
    let quota = take_quota(&mut request.change)?;
    let holder = Holder::User(&request.name);
    let is_only_quota = request.change == Change::default() && request.locked.is_none();
    let is_added = app
        .users
        .users
        .get(&request.name)
        .await
        .map_err(registry_error)?
        .is_some();
    let file_user = app
        .users
        .of_files()
        .into_iter()
        .find(|it| it.name == request.name);
    if let Some(file_user) = file_user.filter(|_| is_only_quota && !quota.is_empty() && !is_added) {
        set_quota(app, holder, quota).await?;
        return Ok(file_user_info(app, file_user));
    }
    let mut user = stored_user(app, &request.name).await?;
    let was_default = is_in(&user, DEFAULT);
    let sets_groups = request.change.groups.is_some();
    apply(app, request.change, &mut user).await?;
    if was_default && !sets_groups && !is_in(&user, DEFAULT) {
        keep_default_denials(app, &mut user.rules).await?;
    }
    user.locked = request.locked.unwrap_or(user.locked);
    set_quota(app, holder, quota).await?;
    if !is_only_quota {
        store(app, &request.name, &user).await?;
    }
    Ok(info(app, &request.name, &user))
}

/// Validates the quota changes and moves them out of `change`, which leaves only the rights.
fn take_quota(change: &mut Change) -> Result<QuotaChange, Refused> {
    for (limit, value) in &change.quota {
        if let Some(value) = value.filter(|value| *value > limit.value_max()) {
            let text = format!("{} is at most {}: {value}", limit.flag(), limit.value_max());
            return Err(Refused::bad_request(text).fix("0 stands for no limit"));
        }
    }
    Ok(std::mem::take(&mut change.quota))
}

async fn set_quota(app: &App, holder: Holder<'_>, change: QuotaChange) -> Result<(), Refused> {
    let stored = app.users.set_quota(holder.key(), change).await;
    stored.map_err(Refused::unavailable)
}

async fn remove_quota(app: &App, holder: Holder<'_>) -> Result<(), Refused> {
    set_quota(app, holder, Limit::ALL.map(|limit| (limit, None)).into()).await
}

/// Copies the deny rules of the group `default` to a user that is leaving it. Otherwise, giving the
/// user a narrower filter could grant access to topics that were denied before.
async fn keep_default_denials(app: &App, rules: &mut Rules) -> Result<(), Refused> {
    let Some(default) = app
        .users
        .groups
        .get(DEFAULT)
        .await
        .map_err(registry_error)?
    else {
        return Ok(());
    };
    let lists = [
        (&default.rules.deny_publish, &mut rules.deny_publish),
        (&default.rules.deny_subscribe, &mut rules.deny_subscribe),
    ];
    for (denied, own) in lists {
        own.retain(|filter| !denied.contains(filter));
        own.extend_from_slice(denied);
    }
    Ok(())
}

/// Gives a user a new password, and disconnects the clients that logged in with the old one. If the
/// password is the one that the user has, they stay connected.
pub async fn password(app: &App, request: NewPassword) -> Result<UserInfo, Refused> {
    let user = stored_user(app, &request.name).await?;
    store_with_password(app, &request.name, user, request.password, Vec::new()).await
}

/// Removes a user and closes its connections. The name stays blocked until it is added again, and
/// its certificates for ever.
pub async fn remove(app: &App, named: ByName) -> Result<ByName, Refused> {
    if let Err(refused) = stored_user(app, &named.name).await {
        let name = shell_word(&named.name);
        return Err(refused.fix(format!(
            "to end the certificates of a name without a user, first: edge-broker user add {name} \
             --no-password"
        )));
    }
    let drawn = u128::from_le_bytes(random()?) as u64;
    store_removal(app, &named.name, drawn).await?;
    store(app, &named.name, &User::tombstone()).await?;
    remove_quota(app, Holder::User(&named.name)).await?;
    Ok(named)
}

/// The last removal of a user of this name, whose mark a new certificate needs.
pub async fn last_removal(app: &App, name: &str) -> Result<Option<Removal>, Refused> {
    let user = app.users.users.get(name).await.map_err(registry_error)?;
    let removal = app.users.removals.last(name, user.as_deref()).await;
    removal.map_err(registry_error)
}

async fn store_removal(app: &App, name: &str, drawn: u64) -> Result<(), Refused> {
    let stored = app.users.removals.add(name, drawn).await;
    stored.map_err(|error| refuse_topic(app, error))
}

/// All groups by name.
pub async fn groups(app: &App) -> Result<Vec<GroupInfo>, Refused> {
    let groups = app.users.groups.all().await.map_err(registry_error)?;
    catch_up(app).await;
    let mut all = Vec::new();
    for (name, group) in groups.iter() {
        all.push(group_info(app, name, Some(group)).await?);
    }
    for name in [ANONYMOUS, DEFAULT] {
        if !groups.contains_key(name) && has_quota(app, name) {
            let at = all.partition_point(|one| one.name.as_str() < name);
            all.insert(at, group_info(app, name, None).await?);
        }
    }
    Ok(all)
}

/// Applies the changes from other gateways now, so that a list shows only what is in force here.
async fn catch_up(app: &App) {
    // Ignore errors: `refresh` reads both users and groups, and the caller has already read the
    // table that it lists.
    let _ = app.users.refresh().await;
}

fn has_quota(app: &App, group: &str) -> bool {
    let tables = app.users.accounts.tables();
    !tables.quota_of(Holder::Group(group)).is_empty()
}

/// Creates a group, or changes its rules or its quota.
pub async fn set_group(app: &App, mut request: SetGroup) -> Result<GroupInfo, Refused> {
    check_name("group", &request.name)?;
    let quota = take_quota(&mut request.change)?;
    let holder = Holder::Group(&request.name);
    let group = app
        .users
        .groups
        .get(&request.name)
        .await
        .map_err(registry_error)?;
    // The built-in groups allow every topic until an entry is stored for them, and an empty entry
    // allows nothing. So a change of only the quota must not store one.
    let is_built_in = [ANONYMOUS, DEFAULT].contains(&request.name.as_str());
    if is_built_in && !quota.is_empty() && request.change == Change::default() {
        set_quota(app, holder, quota).await?;
        return group_info(app, &request.name, group.as_deref()).await;
    }
    let mut group = group.map_or_else(Group::default, |group| (*group).clone());
    if let Some(ids) = &request.change.client_ids {
        group.client_ids.clone_from(ids);
    }
    change_rules(request.change, &mut group.rules)?;
    let stored = app.users.groups.set(&request.name, &group).await;
    finish_write(app, stored).await?;
    set_quota(app, holder, quota).await?;
    group_info(app, &request.name, Some(&group)).await
}

/// Removes a group and the rights that it grants. If removing it would give anyone more rights, the
/// group stays but allows nothing.
pub async fn remove_group(app: &App, named: ByName) -> Result<GroupInfo, Refused> {
    let groups = app.users.groups.all().await.map_err(registry_error)?;
    let group = groups.get(&named.name).map(|group| &**group);
    app.users.refresh().await.map_err(registry_error)?;
    if group.is_none() && !has_quota(app, &named.name) {
        return Err(unknown("group", &named.name, groups.keys()));
    }
    let before = group_info(app, &named.name, group).await?;
    if group.is_some() {
        let removed = match app.users.accounts.tables().remainder_of(&named.name) {
            Some(remainder) => app.users.groups.set(&named.name, &remainder).await,
            None => app.users.groups.remove(&named.name).await,
        };
        finish_write(app, removed).await?;
    }
    remove_quota(app, Holder::Group(&named.name)).await?;
    Ok(before)
}

/// Describes a group. `group` is `None` if the group has only a quota.
async fn group_info(app: &App, name: &str, group: Option<&Group>) -> Result<GroupInfo, Refused> {
    let users = app.users.users.all().await.map_err(registry_error)?;
    let members = users.iter().filter(|(_, user)| is_in(user, name));
    let Group { client_ids, rules } = group.cloned().unwrap_or_default();
    Ok(GroupInfo {
        name: name.to_owned(),
        client_ids,
        rules,
        quota: app.users.accounts.tables().quota_of(Holder::Group(name)),
        has_only_quota: group.is_none(),
        users: members.map(|(name, _)| name.clone()).collect(),
    })
}

fn is_in(user: &User, group: &str) -> bool {
    user.groups.iter().any(|name| name == group)
}

/// Looks up a user that was added by command. Fails for a user from a password file, which must be
/// edited in that file.
async fn stored_user(app: &App, name: &str) -> Result<User, Refused> {
    let users = app.users.users.all().await.map_err(registry_error)?;
    let added = users.iter().filter(|(_, user)| !user.is_tombstone());
    let unknown = || unknown("user", name, added.map(|(name, _)| name));
    match users.get(name) {
        Some(user) if user.is_tombstone() => return Err(unknown()),
        Some(user) => return Ok((**user).clone()),
        None => {}
    }
    if let Some(found) = app.users.of_files().iter().find(|one| one.name == name) {
        let text = format!("this user is defined in the file of {}: {name}", found.key);
        let name = shell_word(name);
        return Err(Refused::conflict(text)
            .fix("change it there with mosquitto_passwd; the gateway follows within seconds")
            .fix(format!(
                "or move it here with the same password: edge-broker user add {name} \
                 --password-file -"
            )));
    }
    Err(unknown())
}

fn unknown<'a>(what: &str, name: &str, names: impl Iterator<Item = &'a String>) -> Refused {
    let refused = Refused::not_found(format!("no such {what}: {name}"));
    let list = format!("edge-broker {what} list");
    refused.fix(suggest(name, names.map(String::as_str), &list))
}

async fn apply(app: &App, change: Change, user: &mut User) -> Result<(), Refused> {
    if let Some(groups) = &change.groups {
        let existing = app.users.groups.all().await.map_err(registry_error)?;
        let is_known = |name: &&String| existing.contains_key(*name) || name.as_str() == DEFAULT;
        if let Some(name) = groups.iter().find(|name| !is_known(name)) {
            return Err(unknown("group", name, existing.keys()).fix(format!(
                "to make it: edge-broker group set {} --publish FILTER",
                shell_word(name)
            )));
        }
        user.groups.clone_from(groups);
    } else if change.publish.is_some() || change.subscribe.is_some() {
        // The user's own rules replace the rights of the group `default`.
        user.groups.retain(|group| group != DEFAULT);
    }
    change_rules(change, &mut user.rules)
}

fn change_rules(change: Change, rules: &mut Rules) -> Result<(), Refused> {
    let lists = [
        (change.publish, &mut rules.publish),
        (change.subscribe, &mut rules.subscribe),
        (change.deny_publish, &mut rules.deny_publish),
        (change.deny_subscribe, &mut rules.deny_subscribe),
    ];
    for (filters, list) in lists {
        let Some(filters) = filters else { continue };
        for filter in &filters {
            door::check_filter(filter).map_err(Refused::bad_request)?;
        }
        *list = filters;
    }
    Ok(())
}

/// Sets the user's password. Also returns the plain text if the password was generated.
async fn with_password(
    mut user: User,
    password: Password,
) -> Result<(User, Option<String>), Refused> {
    let (text, is_generated) = match password {
        Password::Draw => (draw(random()?), true),
        Password::Chosen(text) => (text, false),
        Password::None => {
            (user.password, user.scram, user.scram_sha512) = (None, None, None);
            return Ok((user, None));
        }
    };
    let (bytes, bytes_max) = (text.len(), PASSWORD_BYTES_MAX);
    if !(1..=bytes_max).contains(&bytes) {
        let text = format!("a password has 1 to {bytes_max} bytes: {bytes}");
        return Err(Refused::bad_request(text));
    }
    let salts = [random()?, random()?];
    let set = move || {
        let is_set = keep_password(&mut user, &text, salts[1])
            || user.set_password(&text, is_generated, salts);
        is_set.then(|| (user, is_generated.then_some(text)))
    };
    background::unblock(set).await.ok_or_else(|| {
        let text = "there is no memory to store a password";
        Refused::unavailable(text)
    })
}

/// Returns whether `text` is already the user's password. Its hash must then stay as it is, because
/// clients are disconnected when the hash changes. Only the SCRAM verifiers that an older version
/// did not store are added.
fn keep_password(user: &mut User, text: &str, salt: [u8; 16]) -> bool {
    let Some(stored) = &user.password else {
        return false;
    };
    if !stored.check(text.as_bytes()) {
        return false;
    }
    if user.scram.is_none() || user.scram_sha512.is_none() {
        let mut complete = User::default();
        complete.set_password(text, !stored.is_slow(), [salt; 2]);
        user.scram = user.scram.take().or(complete.scram);
        user.scram_sha512 = user.scram_sha512.take().or(complete.scram_sha512);
    }
    true
}

pub(super) fn random() -> Result<[u8; 16], Refused> {
    base::random().map_err(|error| Refused::new(StatusCode::INTERNAL_SERVER_ERROR, error))
}

async fn store(app: &App, name: &str, user: &User) -> Result<(), Refused> {
    let stored = app.users.users.set(name, user).await;
    finish_write(app, stored).await
}

/// Checks the result of a write and refreshes the tables, so that the change is in effect when the
/// command returns.
async fn finish_write(app: &App, stored: Result<(), TopicError>) -> Result<(), Refused> {
    stored.map_err(|error| refuse_topic(app, error))?;
    app.users.refresh().await.map_err(registry_error)
}

fn info(app: &App, name: &str, user: &User) -> UserInfo {
    UserInfo {
        groups: user.groups.clone(),
        rules: user.rules.clone(),
        every_topic: allows_every_topic(app, Realm::default(), name),
        dashboard: dashboard_levels(app, Realm::default(), name),
        locked: user.locked,
        has_password: user.password.is_some(),
        added_ms: Some(user.added_ms),
        ..with_quota(app, name)
    }
}

fn file_user_info(app: &App, user: FileUser) -> UserInfo {
    UserInfo {
        groups: vec![DEFAULT.to_owned()],
        every_topic: allows_every_topic(app, user.realm, &user.name),
        dashboard: dashboard_levels(app, user.realm, &user.name),
        has_password: true,
        file: Some(user.key),
        ..with_quota(app, &user.name)
    }
}

/// A `UserInfo` with only the name and the limits filled in.
fn with_quota(app: &App, name: &str) -> UserInfo {
    let tables = app.users.accounts.tables();
    UserInfo {
        name: name.to_owned(),
        quota: tables.quota_of(Holder::User(name)),
        limits: tables.limits_of(Some(name)),
        ..UserInfo::default()
    }
}

fn allows_every_topic(app: &App, realm: Realm, name: &str) -> bool {
    let rights = app.users.accounts.rights_at(realm, name, name);
    rights.reads_all() && rights.writes_all()
}

fn dashboard_levels(app: &App, realm: Realm, name: &str) -> Vec<String> {
    let rights = app.users.accounts.rights_at(realm, name, name);
    let has = |level: &Level| level.is_granted(|action, resource| rights.allows(action, resource));
    Level::ALL
        .into_iter()
        .filter(has)
        .map(|level| level.name().to_owned())
        .collect()
}

/// Validates a user or group name. A name is substituted for `%u` in rules, so it must not contain
/// characters that are special there.
fn check_name(what: &str, name: &str) -> Result<(), Refused> {
    let is_allowed = |letter: char| !letter.is_control() && !"+#/:".contains(letter);
    let has_valid_ends = name.trim() == name && !name.starts_with('$');
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) && has_valid_ends
    {
        return Ok(());
    }
    let text = format!(
        "the name of a {what} has 1 to {NAME_BYTES_MAX} bytes without + # / : and does not begin \
         with $: {name:?}"
    );
    Err(Refused::bad_request(text))
}

fn registry_error(error: impl std::fmt::Display) -> Refused {
    let text = format!("the list of users cannot be read: {error}");
    Refused::unavailable(text).fix("try again in a moment")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_password_gives_the_user_of_an_older_version_its_scram_verifiers() {
        let mut complete = User::default();
        assert!(complete.set_password("k7qm2", true, [[1; 16]; 2]));
        let mut user = User {
            password: complete.password.clone(),
            ..User::default()
        };
        assert!(!keep_password(&mut user, "other", [1; 16]));
        assert_eq!(user.scram, None);
        assert!(keep_password(&mut user, "k7qm2", [1; 16]));
        assert_eq!(user, complete);
        assert!(keep_password(&mut user, "k7qm2", [2; 16]));
        assert_eq!(user, complete);
    }
}
