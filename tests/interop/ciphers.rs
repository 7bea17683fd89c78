//! The cipher that OpenSSL gets from a gateway whose emulated processor has no AES, like a Pi 4.
#![cfg(target_arch = "x86_64")]

use std::process::Command;

use test_support::gateway::{Setup, certificate_lines, make_certificates};
use test_support::process::Process;
use test_support::{assert_contains, proved, reserved_address, scratch, tools};

#[test]
fn a_processor_without_aes_chooses_chacha20() {
    let dir = scratch();
    make_certificates(dir.path(), &[]);
    let [upstream, own] = [(); 2].map(|()| reserved_address().to_string());
    let mut server = Command::new("openssl");
    server.args(["s_server", "-rev", "-accept", &upstream]);
    server.args(["-cert", "tls/server.crt", "-key", "tls/server.key"]);
    let mut server = Process::merged(server.current_dir(dir.path()));
    let settings = format!(
        "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n[[mqtt.listener]]\naddress = '{own}'\n{}\
         [[uplink]]\nname = 'up'\nmqtt = 'mqtts://{upstream}'\ntls.ca_file = {:?}\n",
        certificate_lines(dir.path()),
        dir.path().join("tls/ca.crt")
    );
    let emulator = ["qemu-x86_64", "-cpu", "Nehalem"];
    let _gateway = Setup::fresh().listeners(&settings).under(&emulator).start();
    let of_uplink = server.until("the handshake of the uplink", |lines| {
        lines
            .iter()
            .find(|it| it.starts_with("Ciphersuite"))
            .cloned()
    });
    assert_contains(&of_uplink, "CHACHA20");
    for (flags, cipher) in [
        (&["-tls1_3"][..], "CHACHA20"),
        (&["-tls1_2"], "CHACHA20"),
        (&["-tls1_2", "-cipher", "AESGCM"], "AES128-GCM"),
    ] {
        let args = [&["s_client", "-connect", &own], flags].concat();
        assert_contains(&tools::output_of("openssl", &args), cipher);
    }
    proved!("without AES instructions, listeners and uplinks choose ChaCha20");
}
