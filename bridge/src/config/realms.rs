//! The files with users and rights that count at each listener.

use door::rights::Realm;

use super::{ListenerConfig, MqttConfig};

/// The value by which a listener has no file, although `[mqtt]` names one.
const NONE: &str = "none";

impl MqttConfig {
    /// The paths of the password file and of the access file that count at a listener. A path is
    /// empty if there is no such file.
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

    /// The realm in which the clients of a listener log in.
    pub fn realm_of(&self, listener: &ListenerConfig) -> Realm {
        let [passwords, access] = self.files_of(listener);
        Realm::new(
            Some(passwords).filter(|path| *path != self.password_file),
            Some(access).filter(|path| *path != self.acl_file),
            listener.trust_user_names,
        )
    }
}
