//! `check-config [FILE] [--effective]`: what is wrong with a configuration, or what it comes to.

use std::process::ExitCode;

use admin::uplinks::UplinkConfig;
use host::failure::{Exit, Failure};

use super::{print, print_json, tell};
use crate::cli::{CheckConfigArgs, ServeArgs};
use crate::config::{Config, Problem, Refused, Source};

/// Checks as `serve` would, without starting anything.
pub fn run(args: &CheckConfigArgs) -> Result<ExitCode, Failure> {
    let source = Source::find(args.file.as_deref());
    let flags = ServeArgs {
        common: args.common.clone(),
        ..ServeArgs::default()
    };
    let text = source.read()?;
    let checked = Config::from_text(&text, &source, &flags).and_then(|config| {
        let problems = config.unusable_files();
        match problems.is_empty() || args.effective {
            true => Ok(config),
            false => Err(Refused { problems }),
        }
    });
    match checked {
        Ok(config) => accepted(args, &config),
        Err(refused) if args.common.json => {
            print_json(&answer(&source, &refused.problems, &[]))?;
            Ok(ExitCode::from(Exit::CONFIG))
        }
        Err(refused) => Err(refused.into()),
    }
}

fn accepted(args: &CheckConfigArgs, config: &Config) -> Result<ExitCode, Failure> {
    match (args.effective, args.common.json) {
        (true, true) => print_json(&config.effective_json()),
        (true, false) => print(&config.effective()),
        (false, true) => print_json(&answer(&config.source, &[], &warnings(config))),
        (false, false) => {
            for warning in warnings(config) {
                tell(&format!("warning: {warning}\n"));
            }
            print(&format!("ok: {}\n", config.source))
        }
    }
}

/// Matters that are no mistake of the file, but will be in the way. Another user may check it than
/// serves.
fn warnings(config: &Config) -> Vec<String> {
    let problems = config.uplinks.iter().flat_map(UplinkConfig::check_files);
    let doubts = users::doubts(&config.bridge.mqtt).into_iter();
    let messages = problems.map(|problem| problem.message);
    messages
        .chain(doubts.map(|doubt| door::escape(&doubt).into_owned()))
        .collect()
}

fn answer(source: &Source, problems: &[Problem], warnings: &[String]) -> serde_json::Value {
    serde_json::json!({
        "ok": problems.is_empty(),
        "source": source.to_string(),
        "problems": problems,
        "warnings": warnings,
        // Programs may read this field. No key has a note today.
        "notes": [],
    })
}
