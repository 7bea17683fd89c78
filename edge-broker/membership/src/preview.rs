//! Before a join, an invited gateway fetches the site's accounts and compares them with its own.
//!
//! The request is authenticated by the token, like a join request, and changes nothing in the site.

use std::ops::Bound;

use base::background;
use edge_site::OnDamage;
use host::failure::Failure;
use peers::MESSAGE_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::accounts::{self, Account, AccountId, Accounts, Kind, removals};
use crate::api::{JoinSite, JoinWarning};
use crate::protocol::{ACCOUNTS_REQUEST, OTHER_VERSION, decode, encode};
use crate::token::Token;
use crate::{Exclusion, Membership, backfill};

/// The maximum size of the accounts in one page. The rest of the message is reserved for the proof.
const PAGE_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 1024;

/// Some accounts of the site, in the order of their ids.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AccountsPage {
    accounts: Vec<(AccountId, Account)>,
    has_more: bool,
}

impl Membership {
    /// Sets the function that lists the users in this gateway's password files.
    pub fn list_file_users_by(&self, list: Box<dyn Fn() -> Vec<String> + Send + Sync>) {
        self.file_users.get_or_init(|| list);
    }

    /// The changes that this join would mean for clients.
    pub async fn preview_join(&self, options: &JoinSite) -> Result<Vec<JoinWarning>, Failure> {
        let (token, _change_guard) = self.may_join(options).await?;
        let Some(own) = self.accounts_to_compare().await? else {
            return Ok(Vec::new());
        };
        let is_shared = backfill::is_shared(&self.site);
        let site = self.fetch_accounts(&token).await?;
        let mut warnings = accounts::warnings(&own, &site, !options.forget && !is_shared);
        // A member that returns has the site's own removals.
        if options.forget || !is_shared {
            let removed = removals::read(&self.site, OnDamage::Skip).await?;
            warnings.extend(accounts::ended_certificates(removed.keys(), &site));
        }
        Ok(warnings)
    }

    /// Asks the inviting gateway which users its password files list, and saves their names in this
    /// gateway's data folder.
    ///
    /// After the join, the backfill copies this gateway's users into the site's log. It must skip
    /// these names, because a user in the log overrides one of the same name in a password file.
    pub(super) async fn save_file_users(&self, token: &Token) -> Result<(), Failure> {
        if self.accounts_to_compare().await?.is_none() {
            return Ok(());
        }
        let ids = self.fetch_accounts(token).await?.into_keys();
        let names = Vec::from_iter(ids.filter(|id| id.0 == Kind::FileUser).map(|id| id.1));
        let data = self.data.clone();
        let saved = background::unblock(move || accounts::save_file_users(&data, &names));
        saved.await.map_err(Failure::io)
    }

    async fn accounts(&self) -> Result<Accounts, Failure> {
        let file_users = self.file_users.get().map(|list| list());
        accounts::read(&self.site, file_users.unwrap_or_default(), OnDamage::Skip).await
    }

    /// Returns this gateway's accounts, or `None` if there is nothing to compare with the site's.
    ///
    /// That is the case if it has no accounts, or if it is excluded as a clone of a member, whose
    /// accounts came from the site anyway. A clone must not even fetch the site's accounts: a token
    /// works only for the first gateway key that uses it, and a clone gets a new key when it joins.
    async fn accounts_to_compare(&self) -> Result<Option<Accounts>, Failure> {
        let is_copy = self.exclusion() == Some(Exclusion::Copy);
        Ok(Some(self.accounts().await?).filter(|own| !own.is_empty() && !is_copy))
    }

    /// Fetches the site's accounts.
    async fn fetch_accounts(&self, token: &Token) -> Result<Accounts, Failure> {
        let mut accounts = Accounts::new();
        loop {
            let request = [ACCOUNTS_REQUEST, &encode(&accounts.keys().next_back())].concat();
            let page: AccountsPage = self.ask_inviter(token, &request).await?;
            accounts.extend(page.accounts);
            if !page.has_more {
                return Ok(accounts);
            }
        }
    }

    /// Answers an invited gateway with the accounts that follow the one in its request.
    pub(super) async fn accounts_page(&self, request: &[u8]) -> Result<AccountsPage, String> {
        let last: Option<AccountId> = decode(request).ok_or(OTHER_VERSION)?;
        let all = self.accounts().await.map_err(|failure| failure.message)?;
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut bytes) = (AccountsPage::default(), 0);
        for (id, account) in all.range((start, Bound::Unbounded)) {
            let size = encode(&(id, account)).len();
            // An account that fits into no page would keep the gateway asking for ever.
            if size > PAGE_BYTES_MAX {
                continue;
            }
            bytes += size;
            if bytes > PAGE_BYTES_MAX {
                page.has_more = true;
                break;
            }
            page.accounts.push((id.clone(), account.clone()));
        }
        Ok(page)
    }
}
