//! `check-config [FILE] [--effective]`, which reports the problems in a configuration or prints its
//! effective values.

use std::collections::BTreeMap;
use std::process::ExitCode;

use base::escape;
use host::failure::{Exit, Failure};

use super::{print, print_json, tell};
use crate::cli::CheckConfigArgs;
use crate::config::{Config, Problem, Refused, Source};

/// Checks as `serve` would, without starting anything.
pub fn run(args: &CheckConfigArgs) -> Result<ExitCode, Failure> {
    let flags = args.common.flags();
    let mut source = Source::find(args.file.as_deref().or(args.common.config.as_deref()));
    if matches!(source, Source::BuiltIn | Source::System(_))
        && let Some((_, report)) = args.common.running()
        && let Some(file) = super::config_file_of(&report)
    {
        // If this fails, the files with relative paths are reported as missing.
        let _ = std::env::set_current_dir(super::working_dir_of(&report));
        source = Source::File(file);
    }
    let text = source.read()?;
    match Config::from_text(&text, &source, &flags) {
        Ok(config) if args.effective && !config.tolerated.is_empty() => {
            report(args, &source, config.tolerated, &[])
        }
        Ok(config) if args.effective && args.common.json => print_json(&effective(&config)),
        Ok(config) if args.effective => print(&config.effective()),
        Ok(config) => {
            let mut found = config.check_files();
            found.problems.extend(config.missing_expiries(&[]));
            let mut of_rules = config.rule_warnings();
            of_rules.retain(|it| !found.problems.contains(it));
            let mut warnings = Vec::from_iter(found.warnings.into_iter().map(|(_, text)| text));
            warnings.extend(of_rules.iter().map(ToString::to_string));
            report(args, &source, found.problems, &warnings)
        }
        Err(refused) => report(args, &source, refused.problems, &[]),
    }
}

/// The effective values by section, plus `sources`, which maps each key to the origin of its value.
fn effective(config: &Config) -> serde_json::Value {
    let sources = config.settings().into_iter().map(|it| (it.key, it.source));
    let mut answer = config.effective_json();
    answer["sources"] = serde_json::json!(BTreeMap::from_iter(sources));
    answer
}

fn report(
    args: &CheckConfigArgs,
    source: &Source,
    problems: Vec<Problem>,
    warnings: &[String],
) -> Result<ExitCode, Failure> {
    let is_ok = problems.is_empty();
    if args.common.json {
        let printed = print_json(&answer(source, &problems, warnings))?;
        return Ok(if is_ok { printed } else { Exit::CONFIG.into() });
    }
    for warning in warnings {
        tell(&format!("warning: {}\n", escape(warning)));
    }
    match is_ok {
        true => print(&format!("ok: {source}\n")),
        false => Err(Refused { problems }.into()),
    }
}

fn answer(source: &Source, problems: &[Problem], warnings: &[String]) -> serde_json::Value {
    serde_json::json!({
        "ok": problems.is_empty(),
        "source": source.to_string(),
        "problems": problems,
        "warnings": warnings,
        // This field is always empty, but scripts may still read it.
        "notes": [],
    })
}
