//! Implements the `uplink check` command for an archive. The check writes nothing.

use std::sync::Arc;

use base::background::BoxFuture;
use host::table::counted;
use host::units::show_count;
use uplink::check::{Check, Outcome, Step};
use uplink::timeout::ANSWER_TIMEOUT;
use uplink::{Kind, Label, Problem};

use super::config::ArchiveConfig;
use super::store::Store;
use crate::link::check_connection;

const MONTH_S: u64 = 30 * 86_400;

/// Checks that the archive is reachable. `partitions` is the number of partitions forwarded to it.
pub fn check<'a>(
    config: &'a ArchiveConfig,
    name: &'a str,
    partitions: u64,
) -> BoxFuture<'a, Check> {
    Box::pin(steps(config, name, partitions))
}

async fn steps(config: &ArchiveConfig, name: &str, partitions: u64) -> Check {
    let (label, meter) = (Label::new(name, config.protocol()), Arc::default());
    let mut check = Check::default();
    if let Ok(location) = config.location() {
        let mut client = (config.link).client(&label, &location.url, ANSWER_TIMEOUT, &meter);
        check = check_connection(&mut client, &location.url).await;
    }
    if !check.has_passed() {
        return check;
    }
    let store = Store::new(config, &label, &meter);
    let step_name = if config.is_folder { "folder" } else { "bucket" };
    if let Err(fault) = store.probe().await {
        check.push(step_of(Outcome::Failed, step_name, fault.problem));
        return check;
    }
    let listed = store.folders("").await;
    check.push(match config.is_folder {
        true => Step::ok(step_name, format!("it is the archive {:016x}", store.id())),
        false if listed.is_ok() => Step::ok("login", "the keys are accepted"),
        false => Step::warning(
            "login",
            "only the first object shows if the keys are accepted",
        ),
    });
    let if_unreadable =
        [Outcome::Warning, Outcome::Failed][usize::from(config.archive.serve_reads)];
    check.push(match listed {
        Ok(_) => Step::ok(
            "read",
            "it can be listed; the first object shows if it takes writes",
        ),
        Err(fault) => step_of(if_unreadable, "read", fault.problem)
            .fix("without that, export, verify and serve_reads do not work"),
    });
    let per_partition = MONTH_S / config.archive.interval_s;
    let (total, partitions) = (
        show_count(per_partition * partitions),
        counted(partitions, "partition"),
    );
    let noun = if config.is_folder { "files" } else { "PUTs" };
    let detail = format!("at least {total} {noun} a month, with messages in {partitions}");
    check.push(Step::ok("objects", detail));
    check.guarantee = Some("exactly-once".into());
    check
}

fn step_of(outcome: Outcome, name: &str, problem: Problem) -> Step {
    let mut step = Step::new(outcome, name, problem.message);
    step.fixes = problem.remedies;
    step
}
