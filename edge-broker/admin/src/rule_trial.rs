//! `rule try`: runs a rule on the log of this gateway, and streams the progress to the command.

use base::background;
use host::failure::Failure;
use host::nearest::suggest;
use rules::{RuleConfig, Trial, TrialScope};
use serde::{Deserialize, Serialize};
use smol::lock::Semaphore;
use smol::stream::{self, Stream};

use crate::App;

/// Allows one trial at a time, to bound memory use.
static RUNNING: Semaphore = Semaphore::new(1);

/// The rule to try.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrialRequest {
    /// The rule's name.
    pub name: String,
    /// The rule's configuration. `None` means that of the running rule with this name.
    pub rule: Option<RuleConfig>,
    /// The period, and how much of the output to show.
    #[serde(flatten)]
    pub scope: TrialScope,
}

/// One line of the gateway's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialLine {
    /// The percentage that is done.
    Progress(u64),
    /// The last line.
    Done(Box<Result<Trial, String>>),
}

/// Starts the trial and streams its output. Dropping the stream cancels the trial.
pub(crate) fn lines(
    app: &App,
    request: &TrialRequest,
) -> Result<impl Stream<Item = TrialLine> + Send + use<>, Failure> {
    let rule = choose(app, request)?;
    let (rules, scope) = (app.rules.clone(), request.scope.clone());
    let busy = || Failure::refused("another rule is being tried").fix("wait until that ends");
    let permit = RUNNING.try_acquire().ok_or_else(busy)?;
    let (sender, lines) = smol::channel::bounded(1);
    let task = background::spawn(async move {
        let on_progress = |percent| drop(sender.try_send(TrialLine::Progress(percent)));
        let done = rules.try_on_log(&rule, &scope, &on_progress).await;
        drop(permit);
        let _ = sender.send(TrialLine::Done(Box::new(done))).await;
    });
    Ok(stream::unfold((lines, task), |(lines, task)| async move {
        Some((lines.recv().await.ok()?, (lines, task)))
    }))
}

fn choose(app: &App, request: &TrialRequest) -> Result<RuleConfig, Failure> {
    let running = app.rules.configs();
    let Some(rule) = request
        .rule
        .iter()
        .chain(&running)
        .find(|it| it.name == request.name)
    else {
        let otherwise = "write its [[rule]] into a file, and name that with --config";
        let fix = suggest(&request.name, running.iter().map(|it| &*it.name), otherwise);
        return Err(Failure::refused(format!("no such rule: {}", request.name)).fix(fix));
    };
    match app.site.topics().get(&rule.from) {
        Some(_) => Ok(rule.clone()),
        None => Err(Failure::refused(format!(
            "the rule reads a topic that does not exist yet: {}",
            rule.from
        ))
        .fix("to see the topics: edge-broker topic list")),
    }
}
