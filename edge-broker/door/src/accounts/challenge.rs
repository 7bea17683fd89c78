//! The server side of a SCRAM login (RFC 5802 §5), in which the password is never transmitted.
//!
//! ```text
//! client   n,,n=USER,r=NONCE
//! server   r=NONCE+OURS,s=SALT,i=ITERATIONS
//! client   c=biws,r=NONCE+OURS,p=PROOF
//! server   v=SIGNATURE
//! ```
//! An unknown user also gets a challenge, with the same salt each time, so that clients cannot find
//! out which names exist.

use std::hash::BuildHasher;
use std::sync::Arc;

use base::random;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Access, Accounts, Denied, Login, Tables, Why, shorten};
use crate::rights::{Origin, Proof};
use crate::scram::{DRAWN_ITERATIONS, Hash, Verifier, field};

/// A SCRAM login that is waiting for the client's proof.
#[derive(Debug)]
pub struct Challenge {
    hash: Hash,
    user: String,
    /// The channel binding value that the client must repeat in its final message.
    binding: String,
    nonce: String,
    /// The client's and the server's first messages, joined by a comma.
    transcript: String,
}

impl Challenge {
    /// Processes the client's first message, and returns the challenge and the server's first
    /// message.
    ///
    /// # Errors
    /// The message is not one of SCRAM without channel binding.
    pub fn new(
        accounts: &Accounts,
        hash: Hash,
        first: &str,
    ) -> Result<(Challenge, String), Denied> {
        let denied = |why| Denied { user: None, why };
        let (header, user, client_nonce) = parse_client_first(first).ok_or(denied(Why::NoScram))?;
        let server_nonce = random::<18>().map_err(|_| denied(Why::NotReady))?;
        let nonce = format!("{client_nonce}{}", STANDARD.encode(server_nonce));
        let (salt, iterations) = match verifier(&accounts.tables(), &user, hash) {
            Ok(keys) => (keys.salt.to_vec(), keys.iterations),
            Err(_) => {
                let halves = [0, 1].map(|half| accounts.hasher.hash_one((&user, half)));
                (halves.map(u64::to_be_bytes).concat(), DRAWN_ITERATIONS)
            }
        };
        let reply = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let challenge = Challenge {
            hash,
            user,
            binding: STANDARD.encode(header),
            nonce,
            transcript: format!("{},{reply}", &first[header.len()..]),
        };
        Ok((challenge, reply))
    }

    /// Processes the client's final message, and returns its rights and the server's final message.
    /// Only the client id and the address of `login` are used.
    ///
    /// # Errors
    /// The proof is wrong, or the user may not connect.
    pub fn finish(
        self,
        accounts: &Arc<Accounts>,
        login: &Login<'_>,
        last: &str,
    ) -> Result<(Access, String), Denied> {
        let version = accounts.version();
        let (proof, reply) = self.check(accounts, login, last).map_err(|why| Denied {
            user: Some(shorten(&self.user)),
            why,
        })?;
        let rights = accounts.rights(Some(&self.user), login.client_id, proof, Origin::default());
        Ok((Access::new(accounts, Arc::new(rights), version), reply))
    }

    fn check(
        &self,
        accounts: &Accounts,
        login: &Login<'_>,
        last: &str,
    ) -> Result<(Proof, String), Why> {
        let (without_proof, proof) = last.rsplit_once(",p=").ok_or(Why::NoScram)?;
        let proof = STANDARD.decode(proof).map_err(|_| Why::NoScram)?;
        // librdkafka before 2.6.1 sends its own part of the nonce twice.
        let nonce_matches =
            field(without_proof, 'r').is_some_and(|nonce| nonce.ends_with(&self.nonce));
        if !nonce_matches || field(without_proof, 'c') != Some(&self.binding) {
            return Err(Why::NoScram);
        }
        if !accounts.slow.take_guess(login.address) {
            return Err(Why::TooManyGuesses);
        }
        let (tables, messages) = (
            accounts.tables(),
            format!("{},{without_proof}", self.transcript),
        );
        let keys = verifier(&tables, &self.user, self.hash)?;
        let stored = tables.password_of(&self.user).ok_or(Why::NoPassword)?;
        if !keys.proves(messages.as_bytes(), &proof) {
            return Err(Why::WrongPassword);
        }
        accounts.slow.refund_guess(login.address);
        if tables.is_locked(&self.user) {
            return Err(Why::Locked);
        }
        let signature = STANDARD.encode(keys.signature(messages.as_bytes()));
        let proof = Proof::Password(accounts.hasher.hash_one(stored));
        Ok((proof, format!("v={signature}")))
    }
}

/// Parses the client's first message into its GS2 header, user name and nonce.
fn parse_client_first(first: &str) -> Option<(&str, String, &str)> {
    let mut parts = first.splitn(3, ',');
    let (binding_flag, _authzid, bare) = (parts.next()?, parts.next()?, parts.next()?);
    let user = field(bare, 'n')?.replace("=2C", ",").replace("=3D", "=");
    let nonce = field(bare, 'r').filter(|nonce| (1..=256).contains(&nonce.len()))?;
    let header = &first[..first.len() - bare.len()];
    matches!(binding_flag, "n" | "y").then_some((header, user, nonce))
}

fn verifier<'t>(tables: &'t Tables, name: &str, hash: Hash) -> Result<&'t Verifier, Why> {
    let Some(user) = tables.users.get(name) else {
        return Err(match tables.password_of(name) {
            _ if tables.is_unread => Why::NotReady,
            Some(_) => Why::NoScramKeys,
            None => Why::UnknownUser,
        });
    };
    if user.is_tombstone() {
        return Err(Why::UnknownUser);
    }
    let keys = match hash {
        Hash::Sha256 => &user.scram,
        Hash::Sha512 => &user.scram_sha512,
    };
    keys.as_ref().ok_or(Why::NoScramKeys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::User;
    use crate::scram::Keys;

    fn accounts() -> Arc<Accounts> {
        let (accounts, mut user) = (Arc::<Accounts>::default(), User::default());
        assert!(user.set_password("pencil", true, [[1; 16]; 2]));
        let users = [("a,b".to_owned(), Arc::new(user))];
        accounts.update(|tables| tables.users = Arc::new(users.into()));
        accounts
    }

    /// Runs a whole login. `spoil` may alter the client's final message.
    fn log_in(
        hash: Hash,
        user: &str,
        password: &str,
        spoil: fn(String) -> String,
    ) -> Result<(), Why> {
        let (accounts, bare) = (accounts(), format!("n={user},r=abc"));
        let (challenge, first) = Challenge::new(&accounts, hash, &format!("n,,{bare}")).unwrap();
        let salt = STANDARD.decode(field(&first, 's').unwrap()).unwrap();
        let keys = Keys::derive(hash, password, &salt, DRAWN_ITERATIONS);
        let without_proof = spoil(format!("c=biws,r={}", field(&first, 'r').unwrap()));
        let messages = format!("{bare},{first},{without_proof}");
        let proof = STANDARD.encode(keys.proof(messages.as_bytes()));
        let login = Login {
            user: None,
            password: None,
            client_id: "",
            certificate: None,
            anonymous: crate::Anonymous::Yes,
            address: None,
        };
        let done = challenge.finish(&accounts, &login, &format!("{without_proof},p={proof}"));
        let (access, last) = done.map_err(|denied| denied.why)?;
        let signature = STANDARD.encode(keys.signature(messages.as_bytes()));
        assert_eq!(
            (access.user(), last),
            (Some("a,b"), format!("v={signature}"))
        );
        Ok(())
    }

    #[test]
    fn only_the_right_password_of_this_login_lets_a_user_in() {
        for hash in [Hash::Sha256, Hash::Sha512] {
            let same = |without_proof| without_proof;
            assert_eq!(log_in(hash, "a=2Cb", "pencil", same), Ok(()));
            assert_eq!(log_in(hash, "a=2Cb", "pen", same), Err(Why::WrongPassword));
            assert_eq!(log_in(hash, "c", "pencil", same), Err(Why::UnknownUser));
            let replayed = |_| "c=biws,r=abcOLD".to_owned();
            assert_eq!(log_in(hash, "a=2Cb", "pencil", replayed), Err(Why::NoScram));
        }
    }
}
