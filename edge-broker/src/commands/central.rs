//! `uplink retry TOPIC` and `uplink letters`.

use std::process::ExitCode;

use admin::api::{AboutLetters, LettersRequest, Named, Retried, path};
use host::failure::Failure;
use host::units::{show_count, show_time};

use crate::cli::{CentralCommand, Common};

/// Runs a subcommand that both `uplink` and `central` have.
pub fn run(command: &CentralCommand) -> Result<ExitCode, Failure> {
    match command {
        CentralCommand::Check(args) => super::check::run(args),
        CentralCommand::Retry { common, topic } => retry(common, topic),
        CentralCommand::Letters { common, seen } => letters(common, *seen),
    }
}

/// Tries a parked topic again now.
fn retry(common: &Common, topic: &str) -> Result<ExitCode, Failure> {
    let topic = topic.to_owned();
    let done: Retried = common.gateway()?.ask(path::RETRY, &Named { topic })?;
    common.answer(&done, retry_text)
}

fn retry_text(done: &Retried) -> String {
    let what = match done.was_parked {
        true => "is tried again now; see edge-broker status",
        false => "is not parked, so there is nothing to try again; see edge-broker status",
    };
    format!("{} {what}\n", done.topic)
}

/// Reports the records in `_dead_letter`, and marks them as seen if `seen` is set.
fn letters(common: &Common, seen: bool) -> Result<ExitCode, Failure> {
    let about: AboutLetters = common
        .gateway()?
        .ask(path::LETTERS, &LettersRequest { seen })?;
    common.answer(&about, letters_text)
}

/// The commands that are suggested for handling dead letters.
const NEXT_STEPS: &str = "
look at them  edge-broker tail _dead_letter --from-beginning -e --json
send again    edge-broker uplink resend NAME --dead-letters
then          edge-broker uplink letters --seen
";

fn letters_text(about: &AboutLetters) -> String {
    let letters = &about.letters;
    if letters.unseen == 0 {
        return "no record that central refused is new\n".to_owned();
    }
    let newest = letters.newest.as_deref().map(base::escape);
    let newest = newest.map_or_else(String::new, |text| format!("newest  {text}\n"));
    let next = match about.seen {
        true => "noted as seen: status names only new ones from now on\n",
        false => NEXT_STEPS,
    };
    format!(
        "{} refused by central since {}, kept in _dead_letter\n{newest}{next}",
        show_count(letters.unseen),
        show_time(letters.since_ms),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use admin::report::Letters;

    #[test]
    fn retry_reports_that_a_topic_is_not_parked() {
        let mut done = Retried {
            topic: "mqtt".into(),
            was_parked: true,
        };
        assert!(retry_text(&done).contains("tried again now"));
        done.was_parked = false;
        assert!(retry_text(&done).contains("not parked"));
    }

    #[test]
    fn letters_are_counted_with_the_newest_reason_and_the_next_step() {
        let letters = Letters {
            unseen: 20,
            since_ms: 0,
            newest: Some("s/mqtt/0/17: INVALID_RECORD".into()),
        };
        let mut about = AboutLetters {
            letters,
            seen: false,
        };
        let text = letters_text(&about);
        assert!(
            text.starts_with("20 refused by central since 1970-01-01"),
            "{text}"
        );
        assert!(text.contains("\nnewest  s/mqtt/0/17: INVALID_RECORD\n"));
        assert!(text.ends_with("edge-broker uplink letters --seen\n"));
        about.seen = true;
        assert!(letters_text(&about).ends_with("only new ones from now on\n"));
        about.letters.unseen = 0;
        assert!(letters_text(&about).starts_with("no record"));
    }
}
