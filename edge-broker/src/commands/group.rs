//! `group set|list|remove`: manages groups of users and their rights.

use std::process::ExitCode;

use admin::api::{ByName, Change, GroupInfo, SetGroup, path};
use door::accounts::{ANONYMOUS, DEFAULT};
use host::failure::Failure;
use host::table::Table;

use super::user::{quota, rules};
use crate::cli::{GroupCommand, replacement_list};

const CONSUMER_GROUPS: &str = "
These are groups of users. For Kafka consumer groups, see Topics on the
dashboard (edge-broker dashboard), or use kafka-consumer-groups.sh.
";

/// Runs a `group` subcommand.
pub fn run(command: &GroupCommand) -> Result<ExitCode, Failure> {
    match command {
        GroupCommand::Set {
            common,
            name,
            rights,
            client_id,
        } => {
            let change = Change {
                client_ids: replacement_list(client_id),
                ..rights.change()
            };
            let name = name.clone();
            let request = SetGroup { name, change };
            let before: Vec<GroupInfo> = common.gateway()?.ask(path::GROUPS, &())?;
            let group: GroupInfo = common.gateway()?.ask(path::SET_GROUP, &request)?;
            if !group.client_ids.is_empty() && !group.quota.is_empty() {
                super::tell(
                    "note: the quota holds for the users of the group, not for its client ids\n",
                );
            }
            common.answer(&group, |group| {
                list(std::slice::from_ref(group)) + &replaced_rights_note(&before, group)
            })
        }
        GroupCommand::List { common } => {
            let groups: Vec<GroupInfo> = common.gateway()?.ask(path::GROUPS, &())?;
            common.answer(&groups, |groups| list(groups) + CONSUMER_GROUPS)
        }
        GroupCommand::Remove { common, name } => {
            let named = ByName { name: name.clone() };
            let group: GroupInfo = common.gateway()?.ask(path::REMOVE_GROUP, &named)?;
            let remaining: Vec<GroupInfo> = common.gateway()?.ask(path::GROUPS, &())?;
            let stays = remaining.iter().any(|one| one.name == *name);
            common.answer(&group, |group| removed(group, stays))
        }
    }
}

/// The note about the rights that `group set` has taken away.
fn replaced_rights_note(before: &[GroupInfo], group: &GroupInfo) -> String {
    let old = before
        .iter()
        .find(|it| it.name == group.name && !it.has_only_quota);
    let old_rights = match old {
        Some(old) if !super::user::removed(&old.rules, &group.rules).is_empty() => {
            rules(&old.rules)
        }
        None if [DEFAULT, ANONYMOUS].contains(&&*group.name) && !group.has_only_quota => {
            "every topic".to_owned()
        }
        _ => return String::new(),
    };
    format!("\nThis replaced its rights, which were: {old_rights}\n")
}

/// Describes the result of `group remove`. `stays` means that the group is still listed afterwards.
fn removed(group: &GroupInfo, stays: bool) -> String {
    let (name, word) = (&group.name, settings::shell_word(&group.name));
    match group.users.as_slice() {
        _ if group.has_only_quota => format!("removed the quota of {name}\n"),
        _ if stays && (name == DEFAULT || name == ANONYMOUS) => format!(
            "{name} allows nothing now. To let its members use every topic:\n  edge-broker group \
             set {word} --publish '#' --subscribe '#' --deny ''\n"
        ),
        _ if stays => format!(
            "{name} allows nothing now. Its denials stay, because its members would gain rights \
             without them. To lift them:\n  edge-broker group set {word} --deny '' && edge-broker \
             group remove {word}\n"
        ),
        [] => format!("removed {name}\n"),
        users => format!(
            "removed {name}; without its rights are now {}\n",
            users.join(" ")
        ),
    }
}

fn list(groups: &[GroupInfo]) -> String {
    if groups.is_empty() {
        return "no groups yet: edge-broker group set NAME --publish FILTER\n".to_owned();
    }
    Table::of(groups)
        .left("GROUP", |one| &one.name)
        .left("MEMBERS", |one| match one.name.as_str() {
            DEFAULT => "clients without rules of their own".to_owned(),
            ANONYMOUS => "clients without a user name".to_owned(),
            _ => [&one.users[..], &one.client_ids].concat().join(" "),
        })
        .left("RIGHTS", |one| match one.has_only_quota {
            true => "not set".to_owned(),
            false => rules(&one.rules),
        })
        .left_if_any("QUOTA", |one| quota(one.quota))
        .to_string()
}
