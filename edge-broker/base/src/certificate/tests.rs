//! Certificates of an independent maker, then the same spoilt in every way.

use rcgen::{
    CertificateParams, DistinguishedName, DnType, DnValue, KeyPair, SanType, date_time_ymd,
};

use super::*;

fn certificate(change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().der().to_vec()
}

fn named(name: impl Into<DnValue>) -> Option<String> {
    let name = name.into();
    common_name(&certificate(|params| {
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, "Plant");
        subject.push(DnType::CommonName, name);
        subject.push(DnType::CountryName, "DE");
    }))
}

#[test]
fn the_common_name_is_found_in_each_kind_of_text() {
    assert_eq!(named("press-7").as_deref(), Some("press-7"));
    assert_eq!(named("Küche").as_deref(), Some("Küche"));
    let printable = DnValue::PrintableString("press 7".try_into().unwrap());
    assert_eq!(named(printable).as_deref(), Some("press 7"));
    assert_eq!(common_name(&certificate(|_| ())), None);
    assert_eq!(named(""), None);
    assert_eq!(named("press\0admin"), None);
}

#[test]
fn a_certificate_with_two_common_names_has_none() {
    let name = [&[0x0c, 5][..], b"admin"].concat();
    let pair = |name: &[u8]| element(0x30, &[&[6, 3, 0x55, 4, 3], name].concat());
    let one = element(0x31, &pair(&name));
    assert_eq!(common_name(&with_subject(&one)).as_deref(), Some("admin"));
    let (sets, set) = (
        [&one[..], &one].concat(),
        [pair(&name), pair(&name)].concat(),
    );
    assert_eq!(common_name(&with_subject(&sets)), None);
    assert_eq!(common_name(&with_subject(&element(0x31, &set))), None);
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, content.len() as u8], content].concat()
}

/// Nothing but a subject: an empty element stands for each field before it.
fn with_subject(subject: &[u8]) -> Vec<u8> {
    let before = element(0x30, &[]).repeat(4);
    let body = [before, element(0x30, subject)].concat();
    element(0x30, &element(0x30, &body))
}

#[test]
fn the_first_name_among_the_alternatives_is_taken() {
    let with = |names: Vec<SanType>| {
        alternative_name(&certificate(|params| params.subject_alt_names = names))
    };
    let address = SanType::IpAddress([192, 168, 7, 2].into());
    let dns = SanType::DnsName("press-7.plant".try_into().unwrap());
    let email = SanType::Rfc822Name("press@plant.example".try_into().unwrap());
    let uri = SanType::URI("urn:plant:press-7".try_into().unwrap());
    assert_eq!(with(vec![]), None);
    assert_eq!(with(vec![address.clone()]), None);
    let all = vec![address, uri.clone(), dns.clone(), email.clone()];
    assert_eq!(with(all).as_deref(), Some("urn:plant:press-7"));
    assert_eq!(with(vec![dns, uri]).as_deref(), Some("press-7.plant"));
    assert_eq!(with(vec![email]).as_deref(), Some("press@plant.example"));
}

#[test]
fn a_server_has_names_and_addresses() {
    let names = ["gateway", "192.168.7.2", "fd00::7"].map(String::from);
    let params = CertificateParams::new(names.to_vec()).unwrap();
    let bytes = certificate(|new| new.subject_alt_names = params.subject_alt_names);
    assert_eq!(host_names(&bytes), names);
}

#[test]
fn a_wildcard_stands_for_one_label_of_a_name() {
    let names = ["Gateway", "*.plant.example", "*.example", "*.0.0.7"].map(String::from);
    for host in ["gateway", "gateway.", "a.PLANT.example"] {
        assert!(is_for_host(&names, host), "{host}");
    }
    for host in [
        "a.gateway",
        "plant.example",
        "a.b.plant.example",
        "10.0.0.7",
        "",
    ] {
        assert!(!is_for_host(&names, host), "{host}");
    }
}

#[test]
fn the_last_day_is_read_in_both_forms_of_a_date() {
    let until = |year, month, day| {
        let end = date_time_ymd(year, month, day);
        not_after(&certificate(|params| params.not_after = end))
    };
    assert_eq!(until(1970, 1, 1), Some(0));
    assert_eq!(until(2000, 2, 29), Some(951_782_400));
    assert_eq!(until(2038, 1, 19), Some(2_147_472_000));
    assert_eq!(until(2049, 12, 31), Some(2_524_521_600));
    assert_eq!(until(2400, 3, 1), Some(13_574_649_600));
}

/// Each byte changed, each length cut: an answer or none, never an end of the gateway.
#[test]
fn spoilt_certificates_are_read_without_harm() {
    let good = certificate(|params| {
        params
            .distinguished_name
            .push(DnType::CommonName, "press-7");
        params.subject_alt_names = vec![SanType::DnsName("press-7".try_into().unwrap())];
    });
    let read = |bytes: &[u8]| {
        let _ = (
            public_key(bytes),
            with_version(bytes),
            body_without_version(bytes),
        );
        let _ = (signed_parts(bytes, bytes), has_name_constraints(bytes));
        (
            common_name(bytes),
            alternative_name(bytes),
            not_after(bytes),
        )
    };
    for end in 0..good.len() {
        assert_eq!(read(&good[..end]), (None, None, None), "cut at {end}");
    }
    let mut random = fastrand::Rng::with_seed(7);
    for at in (0..good.len()).cycle().take(20_000) {
        let mut bad = good.clone();
        bad[at] = random.u8(..);
        bad[random.usize(..good.len())] ^= 1 << random.u8(..8);
        read(&bad);
    }
    read(&[0x30, 0x83, 0xff, 0xff, 0xff]);
    read(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]);
}
