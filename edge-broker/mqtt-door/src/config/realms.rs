//! Determines which password file and ACL file apply to each listener.

use door::rights::Realm;

use super::{ListenerConfig, MqttConfig};

/// The value with which a listener opts out of a file that `[mqtt]` names.
const NONE: &str = "none";

impl MqttConfig {
    /// The paths of the password file and the ACL file that apply to a listener. A path is empty if
    /// there is no such file.
    pub fn files_of<'c>(&'c self, listener: &'c ListenerConfig) -> [&'c str; 2] {
        let path = |own: &'c str, common: &'c str| match own {
            "" => common,
            NONE => "",
            own => own,
        };
        [
            path(&listener.password_file, &self.password_file),
            path(&listener.acl_file, &self.acl_file),
        ]
    }

    /// The realm in which the clients of a listener log in. A realm is one set of users and rights.
    pub fn realm_of(&self, listener: &ListenerConfig) -> Realm {
        let [passwords, access] = self.files_of(listener);
        Realm::new(
            Some(passwords).filter(|path| *path != self.password_file),
            Some(access).filter(|path| *path != self.acl_file),
            listener.trust_user_names,
        )
    }
}
