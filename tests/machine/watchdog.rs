//! The words of a gateway to systemd: ready, alive, stopping. It is alive only while the threads of
//! the site turn; here one hangs in a sync, which strace makes slow.

use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use test_support::gateway::Setup;
use test_support::mqtt::Hello;
use test_support::{assert_contains, eventually, proved, scratch, tools, wait_until};

/// The 60th sync of a thread takes five seconds; a start makes fewer.
const SLOW_SYNC: &str = "inject=fdatasync:delay_enter=5000000:when=60";
const HANGS: Duration = Duration::from_secs(4);

#[test]
fn a_hanging_thread_is_not_hidden_from_the_watchdog() {
    tools::output_of("strace", &["-V"]);
    let scratch = scratch();
    let path = scratch.path().join("notify");
    let heard = listen(UnixDatagram::bind(&path).unwrap());
    let strace = "strace -f -qq -o /dev/null -e trace=fdatasync -e";
    let strace: Vec<&str> = strace.split(' ').chain([SLOW_SYNC]).collect();
    let gateway = Setup::on(&scratch.path().join("data"))
        .env("NOTIFY_SOCKET", path.to_str().unwrap())
        .env("WATCHDOG_USEC", "120000000")
        .under(&strace)
        .start();
    let pings = || -> Vec<Instant> {
        let heard = heard.lock().unwrap();
        let pings = heard.iter().filter(|(_, word)| word == "WATCHDOG=1");
        pings.map(|(at, _)| *at).collect()
    };
    let longest_silence = |from: usize| {
        let pings = pings();
        pings[from..].windows(2).map(|two| two[1] - two[0]).max()
    };
    wait_until("four pings", 3 * HANGS, || pings().len() >= 4);
    let before = longest_silence(0);
    let last = pings().len() - 1;

    let mut device = gateway.connect(&Hello::v3("device"));
    (0..60).for_each(|_| drop(device.publish_acked("a", b"1")));
    let silence = eventually("the next ping", Duration::from_secs(10), || {
        longest_silence(last).filter(|silence| *silence >= HANGS)
    });
    assert!(gateway.stop().0.success());
    wait_until("STOPPING=1 is the last", Duration::from_secs(10), || {
        heard.lock().unwrap().last().unwrap().1 == "STOPPING=1"
    });
    assert_eq!(heard.lock().unwrap()[0].1, "READY=1");
    let (every, silence) = (before.unwrap().as_millis(), silence.as_millis());
    proved!(
        "the watchdog hears of a gateway every {every} ms, and nothing for {silence} ms while a \
         sync hangs"
    );
}

#[test]
fn a_gateway_on_a_slow_card_stores_by_the_time_that_it_is_ready() {
    let strace = "strace -f -qq -o /dev/null -e trace=fdatasync,fsync \
                  -e inject=fdatasync,fsync:delay_enter=200000";
    let scratch = scratch();
    Setup::on(scratch.path()).start().kill9();
    let slow = Setup::on(scratch.path()).under(&Vec::from_iter(strace.split(' ')));
    let gateway = slow.start();
    assert_eq!(gateway.get("/ready").0, 200);
    assert_contains(&gateway.command("status"), "OK");
}

/// Everything that comes to a socket, with its time.
fn listen(socket: UnixDatagram) -> Arc<Mutex<Vec<(Instant, String)>>> {
    let heard = Arc::new(Mutex::new(Vec::new()));
    let ours = heard.clone();
    std::thread::spawn(move || {
        let mut word = [0; 64];
        while let Ok(len) = socket.recv(&mut word) {
            let text = String::from_utf8_lossy(&word[..len]).into_owned();
            ours.lock().unwrap().push((Instant::now(), text));
        }
    });
    heard
}
