//! `user add|list|set|password|remove`: manages users, their passwords and their rights.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::net::SocketAddr;
use std::process::ExitCode;

use admin::api::{
    AddUser, ByName, Change, GroupInfo, NewPassword, Password, SetUser, Setting, UserInfo, path,
};
use door::accounts::{ANONYMOUS, DEFAULT};
use door::quota::{Limit, Quota};
use door::rights::Rules;
use host::failure::Failure;
use host::table::{Table, counted};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use settings::shell_word;

use crate::cli::{AddUserArgs, Common, SetUserArgs, UserCommand};
use crate::config::invisible_in_password;

/// Runs a `user` subcommand.
pub fn run(command: &UserCommand) -> Result<ExitCode, Failure> {
    match command {
        UserCommand::Add(args) => add(args),
        UserCommand::List { common } => {
            let users: Vec<UserInfo> = common.gateway()?.ask(path::USERS, &())?;
            common.answer(&users, |users| list(users))
        }
        UserCommand::Set(args) => set(args),
        UserCommand::Password {
            common,
            name,
            password_file,
        } => new_password(common, name, password_file.as_deref()),
        UserCommand::Remove { common, name } => {
            let request = ByName { name: name.clone() };
            let done: ByName = common.gateway()?.ask(path::REMOVE_USER, &request)?;
            common.answer(&done, |done| format!("removed {}\n", done.name))
        }
    }
}

fn add(args: &AddUserArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    if !super::guests::announce(&gateway, !args.yes && !args.common.json)? {
        return super::print("nothing was done\n");
    }
    let request = AddUser {
        name: args.name.clone(),
        change: args.rights.change(),
        password: match args.no_password {
            true => Password::None,
            false => password(args.password_file.as_deref())?,
        },
    };
    let added: UserInfo = gateway.ask(path::ADD_USER, &request)?;
    args.common.answer(&added, |user| match user.is_first {
        true => login_summary(user) + &anonymous_note(&args.common).unwrap_or_default(),
        false => login_summary(user),
    })
}

/// Returns the note shown after the first user is added, which says what becomes of clients without
/// a login.
fn anonymous_note(common: &Common) -> Result<String, Failure> {
    let settings: Vec<Setting> = common.gateway()?.ask(path::SETTINGS, &())?;
    let has = |value: &str| {
        settings
            .iter()
            .any(|it| it.key.ends_with(".allow_anonymous") && it.value == value)
    };
    let groups: Vec<GroupInfo> = common.gateway()?.ask(path::GROUPS, &())?;
    let has_rights = groups.iter().any(|it| {
        it.name == ANONYMOUS && !(it.rules.publish.is_empty() && it.rules.subscribe.is_empty())
    });
    let rest = match (has("yes"), has("loopback") || has("auto") && has_rights) {
        (true, _) => {
            "can still connect from\nanywhere. Once every device has a login, remove \
             --allow-anonymous or\nallow_anonymous = \"yes\""
        }
        (_, true) => "can still connect from this\nmachine (allow_anonymous)",
        _ if has("auto") => {
            "are refused, also on this\nmachine. Give each local program a user, or set \
             allow_anonymous = \"loopback\"\nin its [[mqtt.listener]] or [[kafka.listener]]"
        }
        _ => "cannot connect",
    };
    let closed = if has("auto") && !has_rights && (has("yes") || has("loopback")) {
        "Listeners that do not set allow_anonymous refuse them.\n"
    } else {
        ""
    };
    Ok(format!(
        "\nUser names are now checked. Clients without one {rest}.\n{closed}"
    ))
}

fn set(args: &SetUserArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let users: Vec<UserInfo> = gateway.ask(path::USERS, &())?;
    let before = users
        .into_iter()
        .find(|it| it.name == args.name)
        .unwrap_or_default();
    let mut request = SetUser {
        name: args.name.clone(),
        change: args.rights.change(),
        locked: (args.lock || args.unlock).then_some(args.lock),
    };
    if args.add {
        keep_rights(&before, &mut request.change);
    }
    let user: UserInfo = gateway.ask(path::SET_USER, &request)?;
    let lost =
        missing("--group", &before.groups, &user.groups) + &removed(&before.rules, &user.rules);
    let mut text = format!("{}\n", line(&user));
    if !lost.is_empty() {
        let (old_rights, name) = (rights(&before), shell_word(&user.name));
        text += &format!(
            "\nThis replaced its rights, which were: {old_rights}\n\
             To put back what was removed:\n  edge-broker user set {name} --add{lost}\n"
        );
    }
    args.common.answer(&user, |_| text)
}

/// Merges the user's current groups and filters into `change`, for `--add`. The groups are always
/// listed, so that a member of `default` stays in it.
fn keep_rights(user: &UserInfo, change: &mut Change) {
    for (old, new) in [
        (&user.groups, &mut change.groups),
        (&user.rules.publish, &mut change.publish),
        (&user.rules.subscribe, &mut change.subscribe),
        (&user.rules.deny_publish, &mut change.deny_publish),
        (&user.rules.deny_subscribe, &mut change.deny_subscribe),
    ] {
        let mut added = new.take().unwrap_or_default();
        added.retain(|it| !old.contains(it));
        *new = Some([&old[..], &added].concat());
    }
}

/// Formats the filters that a change has removed as command-line flags.
pub(super) fn removed(old: &Rules, new: &Rules) -> String {
    missing("--publish", &old.publish, &new.publish)
        + &missing("--subscribe", &old.subscribe, &new.subscribe)
        + &missing("--deny-publish", &old.deny_publish, &new.deny_publish)
        + &missing("--deny-subscribe", &old.deny_subscribe, &new.deny_subscribe)
}

fn missing(flag: &str, old: &[String], new: &[String]) -> String {
    let gone = old.iter().filter(|it| !new.contains(it));
    gone.map(|it| format!(" {flag} {}", shell_word(it)))
        .collect()
}

fn new_password(common: &Common, name: &str, file: Option<&str>) -> Result<ExitCode, Failure> {
    let request = NewPassword {
        name: name.to_owned(),
        password: password(file)?,
    };
    let user: UserInfo = common.gateway()?.ask(path::PASSWORD, &request)?;
    common.answer(&user, login_summary)
}

/// Reads the password from a file, or from standard input for `-`. Without a file, the gateway
/// generates one.
fn password(file: Option<&str>) -> Result<Password, Failure> {
    let failed = |what: String| {
        Failure::io(format!("no password was read: {what}"))
            .fix("leave --password-file out: a new password is made and shown once")
    };
    let text = match file {
        None => return Ok(Password::Draw),
        Some("-") => read_stdin().map_err(|error| failed(error.to_string()))?,
        Some(file) => base::read_secret(file).map_err(failed)?,
    };
    let text = text.trim_end_matches(['\n', '\r']);
    if let Some(what) = invisible_in_password(text) {
        let fix = "if that is a mistake, set it again with edge-broker user password";
        super::tell(&format!("warning: {what}; {fix}\n"));
    }
    match text.is_empty() {
        true => Err(failed("it is empty".to_owned())),
        false => Ok(Password::Chosen(text.to_owned())),
    }
}

/// Reads all of standard input. On a terminal, prompts for one line with echo turned off instead.
fn read_stdin() -> io::Result<String> {
    let mut input = io::stdin().lock();
    let mut text = String::new();
    if !input.is_terminal() {
        base::text_reader(input)?.read_to_string(&mut text)?;
        return Ok(text);
    }
    let before = tcgetattr(&input)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    write!(io::stderr(), "password: ")?;
    tcsetattr(&input, OptionalActions::Flush, &hidden)?;
    let read = input.read_line(&mut text);
    tcsetattr(&input, OptionalActions::Flush, &before)?;
    writeln!(io::stderr())?;
    read.map(|_| text)
}

/// Formats the result of `add` or `password`: the user, the password and a command to try it with.
fn login_summary(user: &UserInfo) -> String {
    let line = line(user);
    let shown = match &user.password {
        Some(password) => format!("\n{password}\n\nThe password is not shown again. "),
        None if user.has_password => "\n".to_owned(),
        None => return format!("{line}\n\nIt logs in by a certificate with this name.\n"),
    };
    let password = user.password.as_deref().unwrap_or("PASSWORD");
    let example = mqtt_example(user, password).or_else(|| kafka_example(user, password));
    let example = example.map(|line| format!("To try it on this machine:\n  {line}"));
    let text = format!("{line}\n{shown}{}", example.unwrap_or_default());
    format!("{}\n", text.trim_end())
}

fn mqtt_example(user: &UserInfo, password: &str) -> Option<String> {
    let id = user
        .client_id
        .as_deref()
        .map(|id| format!(" -i {}", shell_word(id)));
    let (door, name) = (connect_flags(&user.addresses), shell_word(&user.name));
    let login = format!("{door}{} -u {name} -P {password}", id.unwrap_or_default());
    Some(match &user.topic {
        Some(topic) => format!(
            "mosquitto_pub{login} -q 1 -t {} -m hello",
            shell_word(topic)
        ),
        None => format!(
            "mosquitto_sub{login} -v -t {}",
            shell_word(user.filter.as_ref()?)
        ),
    })
}

/// Builds a `kcat` command that lists the topics visible to the user. It prefers a listener without
/// TLS.
fn kafka_example(user: &UserInfo, password: &str) -> Option<String> {
    let doors = user
        .kafka_addresses
        .iter()
        .filter_map(|url| url.split_once("://"));
    let (protocol, address) = doors.min_by_key(|(protocol, _)| *protocol == "SASL_SSL")?;
    let address = match address.parse::<SocketAddr>().ok()? {
        any if any.ip().is_unspecified() => format!("localhost:{}", any.port()),
        _ => shell_word(address),
    };
    let trust = match protocol {
        "SASL_SSL" => " -X ssl.ca.location=ca.crt",
        _ => "",
    };
    Some(format!(
        "kcat -b {address} -L -X security.protocol={protocol}{trust} \\\n    \
         -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username={} -X sasl.password={password}",
        shell_word(&user.name)
    ))
}

/// Returns the `mosquitto_pub` flags to reach one of the listeners, preferring one without TLS.
fn connect_flags(doors: &[String]) -> String {
    let by_scheme = |scheme: &str| {
        let address = doors.iter().find_map(|url| url.strip_prefix(scheme));
        address.and_then(|address| address.parse::<SocketAddr>().ok())
    };
    let (address, tls_flags) = match (by_scheme("mqtt://"), by_scheme("mqtts://")) {
        (Some(address), _) => (address, ""),
        (None, Some(address)) => (address, " --cafile ca.crt"),
        (None, None) => return String::new(),
    };
    let host = match address.ip() {
        ip if ip.is_unspecified() || ip.is_loopback() => String::new(),
        ip => format!(" -h {ip}"),
    };
    match address.port() {
        1883 => format!("{host}{tls_flags}"),
        port => format!("{host} -p {port}{tls_flags}"),
    }
}

fn line(user: &UserInfo) -> String {
    let locked = if user.locked { "locked   " } else { "" };
    let line = format!(
        "{}   {locked}{}   {}",
        user.name,
        rights(user),
        quota(user.limits)
    );
    line.trim_end().to_owned()
}

fn list(users: &[UserInfo]) -> String {
    if users.is_empty() {
        return "no users yet: edge-broker user add NAME\n".to_owned();
    }
    let login = |user: &UserInfo| match (user.locked, user.has_password, &user.file) {
        (true, ..) => "locked",
        (_, false, _) => "by certificate",
        (_, _, Some(_)) => "by password file",
        _ => "by password",
    };
    Table::of(users)
        .left("USER", |one| &one.name)
        .left("LOGS IN", login)
        .left("RIGHTS", rights)
        .left_if_any("DASHBOARD", |one| one.dashboard.join(", "))
        .left_if_any("QUOTA", |one| quota(one.limits))
        .to_string()
}

fn rights(user: &UserInfo) -> String {
    let own_rules = rules(&user.rules);
    // `#` does not match topics that start with `$`, so such filters grant more than "every topic".
    let mut filters = user.rules.publish.iter().chain(&user.rules.subscribe);
    let has_more = filters.any(|filter| filter.starts_with('$'));
    let groups = match user.groups.as_slice() {
        _ if user.every_topic && has_more => "every topic".to_owned(),
        _ if user.every_topic => return "every topic".to_owned(),
        [] => return own_rules,
        [group] if group == DEFAULT => "as group default".to_owned(),
        groups => format!("as groups {}", groups.join(" ")),
    };
    match user.rules == Rules::default() {
        true => groups,
        false => format!("{groups}; {own_rules}"),
    }
}

/// Formats a quota, such as `50 messages/s, publish 64KiB/s, 4 connections`. Sizes use the syntax
/// of the flags.
pub(super) fn quota(quota: Quota) -> String {
    let size = settings::exact_bytes;
    let limits = Limit::ALL.iter().filter_map(|limit| {
        Some(match (limit, quota.get(*limit)?) {
            (_, 0) => format!("no limit on {}", &limit.flag()[2..]),
            (Limit::MessagesPerS, count) => format!("{}/s", counted(count, "message")),
            (Limit::PublishBytesPerS, bytes) => format!("publish {}/s", size(bytes)),
            (Limit::FetchBytesPerS, bytes) => format!("fetch {}/s", size(bytes)),
            (Limit::Connections, count) => counted(count, "connection"),
        })
    });
    Vec::from_iter(limits).join(", ")
}

/// Formats access rules, such as `publish a b; subscribe c; not publish d`.
pub(super) fn rules(rules: &Rules) -> String {
    let lists = [
        ("publish", &rules.publish),
        ("subscribe", &rules.subscribe),
        ("not publish", &rules.deny_publish),
        ("not subscribe", &rules.deny_subscribe),
    ];
    let lists = lists.into_iter().filter(|(_, filters)| !filters.is_empty());
    let lists: Vec<String> = lists
        .map(|(what, filters)| format!("{what} {}", filters.join(" ")))
        .collect();
    match lists.is_empty() {
        true => "nothing".to_owned(),
        false => lists.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_user_is_told_how_to_try_it() {
        let user = UserInfo {
            name: "press 7".into(),
            has_password: true,
            password: Some("k7qm2".into()),
            topic: Some("dev/press 7/test".into()),
            addresses: vec!["mqtts://[::]:8883".into(), "mqtt://[::]:1884".into()],
            ..UserInfo::default()
        };
        let text = login_summary(&user);
        let line = "\n  mosquitto_pub -p 1884 -u 'press 7' -P k7qm2 -q 1 -t 'dev/press 7/test' -m \
                    hello\n";
        assert!(text.ends_with(line), "{text}");
        let flags = |url: &str| connect_flags(&[url.to_owned()]);
        assert_eq!(flags("mqtt://192.168.7.2:1883"), " -h 192.168.7.2");
        assert_eq!(flags("mqtts://127.0.0.1:8883"), " -p 8883 --cafile ca.crt");
    }

    #[test]
    fn rights_are_told_in_one_line() {
        let open = UserInfo {
            every_topic: true,
            groups: vec![DEFAULT.into()],
            ..UserInfo::default()
        };
        assert_eq!(rights(&open), "every topic");
        let user = UserInfo {
            groups: vec!["sensors".into(), "presses".into()],
            rules: Rules {
                publish: vec!["a/#".into(), "b".into()],
                deny_subscribe: vec!["c".into()],
                ..Rules::default()
            },
            ..UserInfo::default()
        };
        assert_eq!(
            rights(&user),
            "as groups sensors presses; publish a/# b; not subscribe c"
        );
        assert_eq!(rights(&UserInfo::default()), "nothing");
    }
}
