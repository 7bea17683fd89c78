//! A referee over loopback sockets.

use std::fs;

use edge_site::referee::Intent;
use smol::block_on;
use smol::future::zip;

use super::*;

const SITE: u128 = 77;

struct Bench {
    folder: tempfile::TempDir,
    identity: Identity,
    referee: Referee,
}

impl Bench {
    fn new() -> Bench {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity::open(folder.path()).unwrap();
        // An address of its own: nobody takes its port while it restarts.
        let any = ([127, fastrand::u8(1..), fastrand::u8(..), 1], 0).into();
        let referee = Referee::open(any, &identity, folder.path()).unwrap();
        Bench {
            folder,
            identity,
            referee,
        }
    }

    /// The same folder and address.
    async fn restart(self) -> Bench {
        let listen = self.referee.listen_addr();
        self.referee.close().await;
        let identity = Identity::open(self.folder.path()).unwrap();
        let referee = Referee::open(listen, &identity, self.folder.path()).unwrap();
        Bench {
            referee,
            identity,
            ..self
        }
    }

    async fn ask(&self, site_id: u128, who: u64, generation: u64) -> Result<Line, RequestError> {
        let intent = Intent::Alone;
        let request = RefereeRequest {
            who,
            generation,
            wish: intent,
        };
        self.say(site_id, Some(request)).await
    }

    async fn say(
        &self,
        site_id: u128,
        request: Option<RefereeRequest>,
    ) -> Result<Line, RequestError> {
        let at = self.referee.listen_addr().to_string();
        let (key, asker) = (self.identity.key(), &self.identity);
        let asked = ask(&at, Some(key), asker, site_id, request).await;
        asked.map(|(_, line)| line)
    }
}

#[test]
fn one_of_two_that_ask_at_once_is_named_and_still_is_after_a_restart() {
    block_on(async {
        let bench = Bench::new();
        assert_eq!(bench.say(SITE, None).await, Ok(Line::default()));
        let (one, other) = zip(bench.ask(SITE, 1, 0), bench.ask(SITE, 2, 0)).await;
        let line = one.unwrap();
        assert_eq!((other.unwrap(), line.generation), (line, 1));
        let bench = bench.restart().await;
        assert_eq!(bench.say(SITE, None).await, Ok(line));
        assert_eq!(bench.ask(SITE, 3, 1).await, Ok(line));
        assert_eq!(bench.ask(SITE + 1, 3, 0).await.unwrap().alone, Some(3));
    });
}

#[test]
fn a_damaged_file_gives_no_line_and_other_sites_go_on() {
    block_on(async {
        let bench = Bench::new();
        for site_id in [SITE, SITE + 1] {
            bench.ask(site_id, 1, 0).await.unwrap();
        }
        let file = bench.folder.path().join(format!("{SITE:032x}.line"));
        let whole = fs::read(&file).unwrap();
        fs::write(&file, &whole[..whole.len() / 2]).unwrap();
        let bench = bench.restart().await;
        for request in [bench.say(SITE, None).await, bench.ask(SITE, 2, 0).await] {
            let refused = request.unwrap_err().to_string();
            assert!(refused.contains("is damaged"), "{refused}");
        }
        assert_eq!(bench.say(SITE + 1, None).await.unwrap().alone, Some(1));
    });
}
