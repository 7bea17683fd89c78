//! The delivery of commands, on a site whose disk is in memory.

use edge_log::sim::MemDisk;
use edge_site::SiteConfig;
use mqtt_door::BrokerConfig;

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
        publish("cmd", b"stop".to_vec()).await;
        broker.stop().await;
        site.stop().await;

        let (site, _bridge, commands) = start(disk.restarted()).await;
        let (session, from) = lock(&commands.mailboxes).known("pump").unwrap();
        lock(&commands.mailboxes).note_scanned(site.committed_index(), false);
        let replace = || commands.open_mailbox("pump", session.clone(), from, Vec::new());
        replace();
        let MailboxState::Behind(refill) = commands.mailbox_state("pump") else {
            panic!("the commands are only in the log");
        };
        let mut frames = commands.reader_at(refill.from);
        let mut read_frame = async || {
            let frame = frames.next_committed().await.unwrap()?;
            Some(commands.fill("pump", &frame, refill, false))
        };
        while !matches!(commands.mailbox_state("pump"), MailboxState::Command(_)) {
            assert_eq!(read_frame().await, Some(true));
        }
        replace();
        while read_frame().await.is_some() {}
        assert!(!commands.is_behind("pump", refill, u64::MAX));
        let Delivery::Queued(command) = commands.next("pump").await else {
            panic!("nothing is retained");
        };
        assert_eq!(command.payload, b"start");
        site.stop().await;
    });
}
