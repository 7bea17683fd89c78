//! The result of `uplink check` for one uplink: the steps that were tried, and the resulting
//! delivery guarantee.
//!
//! These types only hold data. Each kind of uplink runs its own steps and fills them in.

use serde::{Deserialize, Serialize};

use crate::{ConnectError, Dialer, Label, Stage};

/// How a step ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The step found no problem.
    Ok,
    /// Messages can be sent, but with a limit that the user should know.
    Warning,
    /// Some or all messages cannot be sent.
    Failed,
}

/// One step of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// A word or two, such as `TLS` or `broker 2`.
    pub name: String,
    /// How the step ended.
    pub outcome: Outcome,
    /// The findings, on one line.
    pub detail: String,
    /// Remedies, one line each.
    pub fixes: Vec<String>,
}

impl Step {
    /// A step with this outcome.
    pub fn new(outcome: Outcome, name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            outcome,
            detail: detail.into(),
            fixes: Vec::new(),
        }
    }

    /// A step that succeeded.
    pub fn ok(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(Outcome::Ok, name, detail)
    }

    /// Creates a step that succeeded with a limitation.
    pub fn warning(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(Outcome::Warning, name, detail)
    }

    /// A step that failed.
    pub fn failed(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(Outcome::Failed, name, detail)
    }

    /// Creates a failed step from a connection error, including its remedies.
    pub fn of_error(name: impl Into<String>, error: &ConnectError, label: &Label) -> Self {
        let problem = error.problem(label);
        Self {
            fixes: problem.remedies,
            ..Self::failed(name, problem.message)
        }
    }

    /// Adds a remedy.
    #[must_use]
    pub fn fix(mut self, line: impl Into<String>) -> Self {
        self.fixes.push(line.into());
        self
    }
}

/// The check of one uplink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The steps, in the order in which they were tried.
    pub steps: Vec<Step>,
    /// The delivery guarantee, such as `exactly-once`, or `None` if nothing can be sent.
    pub guarantee: Option<String>,
}

impl Check {
    /// Adds a step.
    pub fn push(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Whether no step failed.
    pub fn has_passed(&self) -> bool {
        self.steps.iter().all(|it| it.outcome != Outcome::Failed)
    }

    /// Adds the steps of a connection attempt, up to the one that failed: DNS and TCP (or the
    /// proxy), TLS and login. `login` describes the accepted login, such as `as anna`.
    pub fn push_dial(
        &mut self,
        dialer: &Dialer,
        (host, port): (&str, u16),
        login: Option<&str>,
        error: Option<&ConnectError>,
    ) {
        let tls = match dialer.has_tls() {
            true => "the certificate is trusted for this server",
            false => "off",
        };
        let login = login.map_or_else(|| "none".to_owned(), |how| format!("accepted {how}"));
        let [first, second] = tcp_steps(dialer, host, port);
        let (tls, login) = (Step::ok("TLS", tls), Step::ok("login", login));
        let steps = [first, second, Some(tls), Some(login)];
        let (passed, name) = error.map_or((steps.len(), ""), |it| failed_step(it.stage));
        self.steps.extend(steps.into_iter().take(passed).flatten());
        self.steps
            .extend(error.map(|error| Step::of_error(name, error, dialer.label())));
    }
}

/// Returns the successful steps that establish a TCP connection, directly or through the proxy.
fn tcp_steps(dialer: &Dialer, host: &str, port: u16) -> [Option<Step>; 2] {
    match dialer.proxy() {
        None => [
            Some(Step::ok("name", format!("{host} has an address"))),
            Some(Step::ok("TCP", format!("connected to port {port}"))),
        ],
        Some(proxy) => {
            let detail = format!("{proxy} has connected to {host}:{port}");
            [None, Some(Step::ok("proxy", detail))]
        }
    }
}

/// For a failure at `stage`, returns the number of steps that succeeded and the name of the step
/// that failed.
fn failed_step(stage: Stage) -> (usize, &'static str) {
    match stage {
        Stage::Dns => (0, "name"),
        Stage::Proxy => (0, "proxy"),
        Stage::Tcp => (1, "TCP"),
        Stage::Tls | Stage::TlsName | Stage::TlsDate | Stage::LocalFile => (2, "TLS"),
        Stage::Token | Stage::Sasl | Stage::PasswordFile => (3, "login"),
        _ => (3, "protocol"),
    }
}
