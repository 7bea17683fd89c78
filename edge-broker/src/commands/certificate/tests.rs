//! Certificates of a folder: made, renewed, and refused by nobody who trusts the authority.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use host::failure::Exit;

use super::*;

fn common(data: &Path) -> Common {
    Common {
        config: None,
        data: Some(data.to_owned()),
        json: true,
    }
}

fn args(data: &Path, names: &[&str]) -> CertificateArgs {
    CertificateArgs {
        common: common(data),
        out: None,
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        rsa: false,
        command: None,
    }
}

#[test]
fn a_renewed_certificate_keeps_names_key_and_authority() {
    let data = tempfile::tempdir().unwrap();
    let read = |file: &str| fs::read_to_string(data.path().join("tls").join(file)).unwrap();
    let files = ["ca.crt", "ca.key", "server.key", "server.crt"];
    let _ = run(&args(data.path(), &["mqtt.plant.example", "203.0.113.7"])).unwrap();
    let first = files.map(read);
    let _ = run(&args(data.path(), &[])).unwrap();
    let second = files.map(read);
    assert_eq!(first[..3], second[..3]);
    assert_ne!(first[3], second[3]);
    let path = data.path().join("tls/server.crt");
    let names = base::host_names(&base::certificates(path.to_str().unwrap(), "").unwrap()[0]);
    for name in [
        "localhost",
        "127.0.0.1",
        "mqtt.plant.example",
        "203.0.113.7",
    ] {
        assert!(names.iter().any(|found| found == name), "{names:?}");
    }
    for key in ["ca.key", "server.key"] {
        let mode = fs::metadata(data.path().join("tls").join(key))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
}

#[test]
fn an_authority_is_never_replaced_by_another() {
    let data = tempfile::tempdir().unwrap();
    let file = |name: &str| data.path().join("tls").join(name);
    let _ = run(&args(data.path(), &[])).unwrap();
    let name = || {
        let certificates = base::certificates(file("ca.crt").to_str().unwrap(), "").unwrap();
        base::common_name(&certificates[0]).unwrap()
    };
    let first = name();
    fs::remove_file(file("ca.crt")).unwrap();
    let _ = run(&args(data.path(), &[])).unwrap();
    assert_eq!(name(), first);

    let refused = |text: &str| {
        let failure = run(&args(data.path(), &[])).unwrap_err();
        assert!(failure.message.contains(text), "{failure}");
    };
    fs::remove_file(file("ca.key")).unwrap();
    refused("ca.crt is there, and ca.key is not");
    fs::copy(file("server.key"), file("ca.key")).unwrap();
    refused("ca.crt and ca.key do not belong together");
    assert_eq!(name(), first);
}

#[test]
fn a_client_has_its_name_in_its_certificate() {
    let data = tempfile::tempdir().unwrap();
    let _ = client(&common(data.path()), None, "press-7", Kind::Any).unwrap();
    let path = data.path().join("tls/press-7.crt");
    let certificates = base::certificates(path.to_str().unwrap(), "").unwrap();
    assert_eq!(
        base::common_name(&certificates[0]).as_deref(),
        Some("press-7")
    );
    for name in ["", "ca", "server", "../press", ".press", "a b"] {
        let failure = client(&common(data.path()), None, name, Kind::Any).unwrap_err();
        assert_eq!(failure.code, Exit::USAGE, "{name}");
    }
}
