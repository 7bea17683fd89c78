//! The delivery of commands, on a site whose disk is in memory.

use edge_log::sim::MemDisk;
use edge_site::SiteConfig;
use mqtt_door::BrokerConfig;
use smol::future::{poll_once, yield_now};

use super::*;

async fn start(disk: MemDisk) -> (Site, Arc<Broker>, Arc<Commands>) {
    let (site, _) = Site::open_on(disk, SiteConfig::default()).unwrap();
    let mut config = BrokerConfig::default();
    config.mqtt.listener.clear();
    let broker = Arc::new(mqtt_door::start(config, site.clone()).await.unwrap());
    let commands = Commands::open(site.clone(), broker.clone()).await;
    (site, broker, commands)
}

#[test]
fn a_command_is_not_lost_if_its_mailbox_is_replaced_while_the_log_is_read() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, broker, commands) = start(disk.clone()).await;
        let filters = ["cmd".to_owned()];
        commands.subscribe("pump", &filters, 0).await.unwrap();
        let publish = async |topic: &str, payload: Vec<u8>| {
            let published = broker.publish(topic, payload.into(), Vec::new(), false);
            published.await.unwrap();
        };
        publish("cmd", b"start".to_vec()).await;
        for _ in 0..5000 {
            publish("readings", vec![7; 100]).await;
        }
        publish("cmd", b"stop".to_vec()).await;
        broker.stop().await;
        site.stop().await;

        let (site, _bridge, commands) = start(disk.restarted()).await;
        let (session, from) = lock(&commands.mailboxes).known("pump").unwrap();
        lock(&commands.mailboxes).note_scanned(site.committed_index(), false);
        let replace = || commands.open_mailbox("pump", session.clone(), from, Vec::new());
        replace();
        let mut next = Box::pin(commands.next("pump"));
        while !matches!(commands.mailbox_state("pump"), MailboxState::Command(_)) {
            assert!(poll_once(&mut next).await.is_none());
            yield_now().await;
        }
        replace();
        let Delivery::Queued(command) = next.await else {
            panic!("nothing is retained");
        };
        assert_eq!(command.payload, b"start");
        site.stop().await;
    });
}
