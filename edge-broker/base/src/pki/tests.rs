//! Certificates that must be refused, chains, and files as editors and tools leave them.
//! `tests/interop/certificates.rs` has those of OpenSSL, with real clients and servers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, SigningKey, date_time_ymd,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tempfile::NamedTempFile;

use super::words::{NO_NAME, NOT_PINNED, OWN_AUTHORITY, VERSION_1, describe};
use super::*;
use crate::certificate::{body_without_version, signed_parts, with_version};
use crate::{certificates, private_key, read_secret};

type Der = CertificateDer<'static>;

/// A certificate for the years 2020 to 2029, and the means to sign others with it.
struct Made {
    der: Der,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

fn make(name: &str, by: Option<&Made>, change: fn(&mut CertificateParams)) -> Made {
    let (mut params, key) = (
        CertificateParams::default(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2030, 1, 1);
    change(&mut params);
    let made = match by {
        Some(by) => params.signed_by(&key, &by.issuer).unwrap(),
        None => params.self_signed(&key).unwrap(),
    };
    Made {
        der: made.der().clone(),
        pem: made.pem(),
        issuer: Issuer::new(params, key),
    }
}

fn may_sign(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// The same certificate, signed anew as version 1.
fn version_1(made: &Made, by: &Made) -> Der {
    const ECDSA_SHA256: [u8; 12] = [0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let body = body_without_version(&signed_parts(&made.der, &made.der).unwrap().1).unwrap();
    let signature = by.issuer.key().sign(&body).unwrap();
    let head = [3, signature.len() as u8 + 1, 0];
    let content = [&body[..], &ECDSA_SHA256, &head, &signature].concat();
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    assert!(length[0] > 0, "the length takes two bytes");
    [&[0x30, 0x82][..], &length, &content].concat().into()
}

fn file(bytes: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}

fn year(year: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600))
}

/// The verdicts on a chain as that of a client, and as that of the server `broker`.
fn judge(root: &Made, is_legacy: bool, chain: &[Der], at: u64) -> [Result<(), String>; 2] {
    let file = file(&root.pem);
    let trust = || Trust::read(path(&file), "ca_file", is_legacy).unwrap();
    let (clients, servers) = (trust().for_clients(true).unwrap(), trust().for_servers());
    let name = ServerName::try_from("broker").unwrap();
    let client = clients.verify_client_cert(&chain[0], &chain[1..], year(at));
    let server = servers.verify_server_cert(&chain[0], &chain[1..], &name, &[], year(at));
    [client.map(drop), server.map(drop)].map(|it| it.map_err(|error| describe(&error)))
}

#[track_caller]
fn assert_refused(verdicts: [Result<(), String>; 2], words: &str) {
    for verdict in verdicts {
        let why = verdict.unwrap_err();
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn version_1_needs_the_key_a_signature_a_date_and_an_issuer() {
    let root = make("the root of the plant", None, may_sign);
    let middle = make("the authority of the hall", Some(&root), may_sign);
    let leaf = version_1(&make("broker", Some(&middle), |_| ()), &middle);
    let chain = [leaf.clone(), middle.der.clone()];
    assert!(is_version_1(&leaf) && !is_version_1(&middle.der));
    assert_eq!(judge(&root, true, &chain, 2025), [Ok(()), Ok(())]);
    assert_refused(judge(&root, false, &chain, 2025), VERSION_1);
    assert_refused(judge(&root, true, &chain, 2031), "has expired");
    assert_refused(judge(&root, true, &chain[..1], 2025), "from no authority");
    let namesake = make("the root of the plant", None, may_sign);
    assert_refused(judge(&namesake, true, &chain, 2025), "a signature is wrong");
    let marked = [with_version(&leaf).unwrap().into(), middle.der];
    assert_refused(judge(&root, false, &marked, 2025), "a signature is wrong");
}

#[test]
fn version_1_with_any_byte_changed_is_refused() {
    let root = make("the root of the plant", None, may_sign);
    let good = version_1(&make("broker", Some(&root), |_| ()), &root);
    let trust = Trust::read(path(&file(&root.pem)), "ca_file", true).unwrap();
    let clients = trust.for_clients(true).unwrap();
    let verify = |bytes: Vec<u8>| clients.verify_client_cert(&bytes.into(), &[], year(2025));
    verify(good.to_vec()).unwrap();
    verify([&good[..], &[0]].concat()).unwrap_err();
    for at in 0..good.len() {
        let mut bad = good.to_vec();
        bad[at] ^= 1;
        assert!(verify(bad).is_err(), "byte {at}");
    }
}

/// Otherwise every device could make certificates for any other.
#[test]
fn version_1_signs_no_other_certificate() {
    let root = make("the root of the plant", None, may_sign);
    let device = make("press-7 in the hall", Some(&root), |_| ());
    let leaf = version_1(&make("broker", Some(&device), |_| ()), &device);
    let issuer = version_1(&device, &root);
    for issuer in [with_version(&issuer).unwrap().into(), issuer] {
        let verdicts = judge(&root, true, &[leaf.clone(), issuer], 2025);
        assert!(verdicts.iter().all(Result::is_err), "{verdicts:?}");
    }
}

#[test]
fn a_common_name_counts_only_where_nothing_else_limits_the_names() {
    let root = make("root", None, may_sign);
    let server = |root: &Made, is_legacy, name, change: fn(&mut CertificateParams)| {
        let [_, verdict] = judge(root, is_legacy, &[make(name, Some(root), change).der], 2025);
        verdict
    };
    assert_eq!(server(&root, true, "broker", |_| ()), Ok(()));
    assert_eq!(server(&root, false, "broker", |_| ()), Err(NO_NAME.into()));
    let other = Err("its certificate is for other, not for broker".into());
    assert_eq!(server(&root, true, "other", |_| ()), other);
    let named = |it: &mut CertificateParams| {
        it.subject_alt_names = vec![rcgen::SanType::DnsName("other".try_into().unwrap())];
    };
    assert_eq!(server(&root, true, "broker", named), other);
    let limited = make("root", None, |params| {
        may_sign(params);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("plant.example".into())],
            excluded_subtrees: Vec::new(),
        });
    });
    assert_eq!(
        server(&limited, true, "broker", |_| ()),
        Err(NO_NAME.into())
    );
}

#[test]
fn a_self_signed_authority_is_a_peer_only_if_it_is_listed_and_valid() {
    let (own, other) = (
        make("broker", None, may_sign),
        make("broker", None, may_sign),
    );
    let chain = [own.der.clone()];
    assert_eq!(judge(&own, true, &chain, 2025), [Ok(()), Ok(())]);
    assert_refused(judge(&own, true, &chain, 2031), "has expired");
    assert_refused(judge(&other, true, &chain, 2025), OWN_AUTHORITY);
}

#[test]
fn a_pin_accepts_its_keys_and_nothing_that_they_signed() {
    let (first, second) = (make("a", None, may_sign), make("b", None, may_sign));
    let servers = pinned(path(&file(first.pem.clone() + &second.pem)), "pin").unwrap();
    let name = ServerName::try_from("broker").unwrap();
    let verify = |made: &Made| {
        let issuers = std::slice::from_ref(&first.der);
        let verdict = servers.verify_server_cert(&made.der, issuers, &name, &[], year(1970));
        verdict.map(drop).map_err(|error| describe(&error))
    };
    assert_eq!([verify(&first), verify(&second)], [Ok(()), Ok(())]);
    let signed = make("broker", Some(&first), |_| ());
    assert_eq!(verify(&signed), Err(NOT_PINNED.into()));
}

#[test]
fn a_chain_gets_the_issuers_that_signed_it_in_their_order() {
    let root = make("root", None, may_sign);
    let upper = make("upper", Some(&root), may_sign);
    let lower = make("lower", Some(&upper), may_sign);
    let namesake = make("lower", Some(&root), may_sign);
    let leaf = make("broker", Some(&lower), |_| ()).der;
    let known = [&root, &upper, &lower, &namesake].map(|made| made.der.clone());
    let whole = [leaf, lower.der, upper.der];
    for length in 1..=3 {
        assert_eq!(issuers_of(&whole[..length], &known), whole[length..]);
    }
}

#[test]
fn ordinary_variants_of_a_pem_file_are_read_alike() {
    let made = make("broker", None, |_| ());
    let (one, key) = (made.pem.as_str(), made.issuer.key().serialize_pem());
    let variants: [fn(&str) -> Vec<u8>; 6] = [
        |text| format!("\u{feff}{text}").into(),
        |text| {
            [
                b"Bag Attributes\n    friendlyName: K\xfcche\n",
                text.as_bytes(),
            ]
            .concat()
        },
        |text| text.replace('\n', "\r\n").into(),
        |text| text.replace('\n', "\r").into(),
        |text| text.replace('\n', " \n\t").into(),
        |text| text.trim_end().into(),
    ];
    for (number, variant) in variants.into_iter().enumerate() {
        let joined = file([variant(one), variant(&key), variant(one)].concat());
        let read = certificates(path(&joined), "cert_file");
        assert_eq!(read, Ok(vec![made.der.clone(); 2]), "variant {number}");
        let read = private_key(path(&file(variant(&key))), "key_file").unwrap();
        assert_eq!(read.secret_der(), made.issuer.key().serialized_der());
    }
}

#[test]
fn a_certificate_and_a_secret_that_powershell_wrote_are_read() {
    let wide = |text: &str| {
        let text = format!("\u{feff}{text}");
        file(
            text.encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<u8>>(),
        )
    };
    let made = make("broker", None, |_| ());
    let read = certificates(path(&wide(&made.pem)), "cert_file");
    assert_eq!(read.unwrap(), [made.der]);
    assert_eq!(read_secret(path(&wide("süß"))).unwrap(), "süß");
}

#[test]
fn a_file_that_holds_something_else_is_named_for_it() {
    let made = make("broker", None, |_| ());
    let key = made.issuer.key().serialize_pem();
    let relabelled = |label: &str| made.pem.replace("CERTIFICATE", label).into_bytes();
    for (bytes, cause) in [
        (Vec::new(), "it is empty"),
        (made.der.to_vec(), "openssl x509 -inform der"),
        (key.into_bytes(), "it holds a private key"),
        (relabelled("CERTIFICATE REQUEST"), "it is a request"),
        (relabelled("TRUSTED CERTIFICATE"), "openssl x509 -in"),
        (made.pem.as_bytes()[..200].to_vec(), "cut off"),
        (vec![b'\n'; 5 << 20], "more than 4 MiB"),
    ] {
        let why = certificates(path(&file(bytes)), "cert_file").unwrap_err();
        assert!(why.starts_with("cert_file") && why.contains(cause), "{why}");
    }
}

#[test]
fn only_hashed_names_count_in_a_folder() {
    let (folder, made) = (tempfile::tempdir().unwrap(), make("root", None, may_sign));
    let (name, inside) = (folder.path().to_str().unwrap(), |name| {
        folder.path().join(name)
    });
    fs::write(inside("retired.pem"), make("retired", None, may_sign).pem).unwrap();
    std::os::unix::fs::symlink("removed.pem", inside("0badc0de.0")).unwrap();
    assert!(
        certificates(name, "ca_file")
            .unwrap_err()
            .contains("openssl rehash")
    );
    let before = stamps(&[name]);
    fs::write(inside("9d04f354.0"), &made.pem).unwrap();
    assert_eq!(certificates(name, "ca_file"), Ok(vec![made.der]));
    assert_ne!(stamps(&[name]), before);
}

#[test]
fn a_secret_loses_its_byte_order_mark_and_stays_private() {
    let secret = file("\u{feff}secret\n");
    assert_eq!(read_secret(path(&secret)).as_deref(), Ok("secret\n"));
    for mode in [0o640, 0o444, 0o460] {
        fs::set_permissions(&secret, fs::Permissions::from_mode(mode)).unwrap();
        assert!(
            read_secret(path(&secret))
                .unwrap_err()
                .contains("chmod 600")
        );
    }
}
