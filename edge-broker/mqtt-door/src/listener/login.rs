//! Authenticates a CONNECT against the accounts, and turns a denial into an MQTT reason code.

use std::sync::Arc;

use door::accounts::{Access, Accounts, Login, Why};
use door::rights::{Action, Realm, Resource};

use crate::codec::packet::{Limit, Reason, Violation, Will};
use crate::protocol::denied_by;

/// Authenticates a client and checks that it may publish its will. Returns its rights, or the
/// reason to refuse it.
pub(crate) async fn log_in(
    accounts: &Arc<Accounts>,
    realm: Realm,
    login: Login<'_>,
    will: Option<&Will>,
) -> Result<Access, Violation> {
    let access = Access::log_in_at(accounts, realm, login).await;
    let access = access.map_err(|denied| {
        let limit = Limit::of(denied.why.decided_by());
        Violation::new(reason(denied.why), denied.why.words()).by(limit)
    })?;
    let is_permitted = |will: &Will| {
        access.are_silent() || access.allows(Action::Write, Resource::Topic(&will.publish.topic))
    };
    let Some(will) = will.filter(|will| !is_permitted(will)) else {
        return Ok(access);
    };
    let what = "the client may not publish its will";
    let limit = Limit::of(denied_by(Some(&access), &will.publish.topic));
    Err(Violation::new(Reason::NOT_AUTHORIZED, what).by(limit))
}

fn reason(why: Why) -> Reason {
    match why {
        Why::NoName | Why::NeedsLogin => Reason::NOT_AUTHORIZED,
        why if why.is_temporary() => Reason::SERVER_BUSY,
        _ => Reason::BAD_LOGIN,
    }
}
