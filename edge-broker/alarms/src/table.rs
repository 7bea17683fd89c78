//! The table of all alarms. Each entry has a code, a severity, a check in `doctor`, a meaning, the
//! effect on clients, and a remedy. The texts are Markdown, with links relative to
//! `docs/alarms.md`.

use crate::DoctorCheck::{self, FoundBy, ShownWith};
use crate::Severity::{self, Failure, Warning};

alarms! {
    CentralUnreachable = "central.unreachable", Failure, FoundBy("uplink"),
        "The server of an uplink does not answer.", "None.",
        "Fix the connection. `status` estimates how long the disk space will last.";
    CentralDegraded = "central.degraded", Warning, ShownWith("uplink"),
        "An uplink's server answers, but some of its brokers or topics accept nothing.", "None.",
        "Fix the brokers or topics that `status` names.";
    CentralAuth = "central.auth", Failure, FoundBy("uplink"),
        "An uplink's server rejects the login, or the password file cannot be used.", "None.",
        "Check the uplink's user and password, and grant the user its rights there.";
    CentralTls = "central.tls", Failure, FoundBy("uplink"),
        "The TLS handshake with an uplink's server fails.", "None.",
        "Correct the certificate, host name or date that the alarm names.";
    CentralQuota = "central.quota", Warning, ShownWith("uplink"),
        "A quota at an uplink's server delays forwarding.", "None; the messages wait.",
        "Raise the quota there, or set the uplink's `bytes_per_s_max` or `messages_per_s_max` \
         below it.";
    CentralRetention = "central.retention", Warning, ShownWith("uplink"),
        "Messages were sent that are so old that Kafka may delete them at once.", "None.",
        "Raise `retention.ms` there, and then run `edge-broker uplink retry TOPIC`.";
    CentralLost = "central.lost", Failure, ShownWith("uplink"),
        "A Kafka cluster lacks messages that it had acknowledged, or another cluster has taken \
         its place.",
        "None. Consumers upstream miss those messages.",
        "Send them again with `edge-broker uplink resend NAME --missing`.";
    UplinkBacklog = "uplink.backlog", Warning, ShownWith("uplink"),
        "Messages have waited for an uplink for longer than its `backlog_age_s_max`, \
         although its server answers.",
        "None; the messages wait.",
        "Fix the cause that the alarm names, forward less, or raise the key.";
    UplinkNoFields = "uplink.no_fields", Warning, ShownWith("uplink"),
        "Since its start, an uplink to [InfluxDB](http-uplink.md#influxdb) has had messages, and \
         none of them had a field.",
        "None. InfluxDB stays empty.",
        "Decode the payloads with a [rule](rules.md), and give the uplink that rule's topic.";
    UplinkAbandoned = "uplink.abandoned", Failure, ShownWith("uplink"),
        "After a change of the configuration, messages that waited for an uplink will not be \
         sent.",
        "None. Consumers upstream miss those messages.",
        "Run the `edge-broker uplink resend` that the alarm names, while the log still has them.";
    UplinkMissing = "uplink.missing", Warning, ShownWith("uplink"),
        "The log keeps messages for an uplink that is not in the configuration.", "None.",
        "Put its section back, or give it up with `edge-broker uplink forget NAME`. To give up \
         `[central]`, remove it at every gateway.";
    UplinkAtRisk = "uplink.at_risk", Warning, ShownWith("uplink"),
        "Within a day, retention or a full log will take messages that an uplink lacks.",
        "None yet.",
        "Let the uplink catch up, or raise the `retention.ms` or `storage.bytes_max` that the \
         alarm names.";
    UplinkStopped = "uplink.stopped", Failure, ShownWith("uplink"),
        "An uplink cannot start, because a gateway of the site is too old or the leader lacks it, \
         or because the log has 16 uplinks already.",
        "None.", "Update all gateways, give them the same uplinks, or forget one that is missing.";
    ArchiveFolder = "archive.folder", Failure, FoundBy("uplink"),
        "The folder of an [archive](archive.md#a-folder) is missing, full or read-only, or it does \
         not answer.",
        "None; the messages wait.", "Mount the disk, free space on it, or fix its permissions.";
    ArchiveRead = "archive.read", Failure, ShownWith("uplink"),
        "Kafka consumers ask for [archived messages](tiered-reads.md) that cannot be read.",
        "Those consumers wait, and keep their offsets.",
        "Fix the cause that the alarm names. It ends with the next successful read, or ten \
         minutes after the last try.";
    CentralCommands = "central.commands", Warning, ShownWith("uplink"),
        "Commands cannot be fetched from central, or the clock is not set.",
        "They get no commands.", "Fix the cause that `status` names. Commands wait at central.";
    RuleStopped = "rule.stopped", Warning, ShownWith("rule"),
        "A rule has a mistake in its SQL or cannot write its output, or the log has a rule that is \
         not in the configuration.",
        "None.", "Fix the cause that `status` names, or run `edge-broker rule forget NAME`.";
    RuleExpiry = "rule.expiry", Warning, ShownWith("rule"),
        "A rule that publishes without `retain` does not set `expiry_s`.",
        "A subscriber that is away for a minute misses the rule's output.",
        "Write [`expiry_s`](rules-reference.md#expiry) into the rule, and reload.";
    RuleClock = "rule.clock", Warning, ShownWith("rule"),
        "A gateway's clock is behind the leader's by more than half of a rule's `expiry_s`.",
        "Their messages to that gateway look old, so they may switch nothing.",
        "Give all gateways of the site the same time service.";
    TopicParked = "topic.parked", Failure, ShownWith("uplink"),
        "An uplink's server rejects a topic or one of its partitions.", "None.",
        "Fix the cause that `status` names, and then run `edge-broker uplink retry TOPIC`.";
    RouteFallback = "route.fallback", Failure, ShownWith("uplink"),
        "Messages went to the topic `mqtt`, because no topic of their route could be created. So \
         they miss an uplink.",
        "None.",
        "Remove the cause that `status` names. The alarm ends when the \
         [routes](concepts.md#routes) change or the gateway restarts.";
    LettersUnseen = "letters.unseen", Warning, ShownWith("letters"),
        "A server upstream rejected single messages for good, which are now in `_dead_letter`.",
        "None.",
        "Read them with `edge-broker tail _dead_letter`. Send them again with `edge-broker uplink \
         resend NAME --dead-letters`, and clear the alarm with `edge-broker uplink letters \
         --seen`.";
    UplinkTaken = "uplink.taken", Warning, ShownWith("uplink"),
        "The broker of an MQTT uplink closes one connection after another, probably because a \
         second client uses the same id.",
        "None; messages are delayed, and some are sent twice.",
        "Give each site its own `site.name`, which cards from one image may share, or stop the \
         copy of this gateway. A `client_id` that you have set must also differ between sites.";
    UplinkLoop = "uplink.loop", Warning, ShownWith("uplink"),
        "An `in` line is off, because its broker would send back what an `out` line sends.",
        "The messages of that line do not come in.",
        "Give the two lines different topics at the broker, or use a broker with MQTT 5.";
    UplinkSubscription = "uplink.subscription", Warning, ShownWith("uplink"),
        "The broker of an MQTT uplink refuses the subscription of an `in` line.",
        "The messages of that line do not come in.",
        "Grant the right at the broker, or change the line. It is tried again each minute.";
    UplinkCertificate = "uplink.certificate", Warning, FoundBy("certificate"),
        "An uplink's client certificate or `ca_file` expires within 30 days and is in the last \
         quarter of its life, or a token in one of its files is in the last tenth of its life.",
        "None. Once it has expired, messages wait.",
        "Save a new one in the file that the alarm names.";
    CentralPerhapsTwice = "central.perhaps_twice", Warning, ShownWith("uplink"),
        "In the last 15 minutes, messages were sent [without \
         proof](forwarding.md#when-there-is-no-proof) that they arrive only once.",
        "None. Consumers upstream may see those messages twice.",
        "Fix the cause that the alarm names. The alarm clears by itself.";
    MessagesDropped = "messages.dropped", Failure, ShownWith("messages"),
        "Acknowledged messages were dropped in the last 15 minutes, for a cause that you did not \
         choose.",
        "A reader misses those messages.",
        "`edge-broker ledger` names [each cause and its remedy](ledger.md#causes). The alarm \
         clears by itself.";
    LinkBudget = "link.budget", Warning, ShownWith("uplink"),
        "An uplink has used more than its `link_gb_per_month_max` this month, or will at \
         this rate.",
        "None; forwarding continues.",
        "Forward fewer topics, raise `linger_ms` of an uplink to Kafka, or raise the budget.";
    StorageFilling = "storage.filling", Warning, ShownWith("room"),
        "Messages that must be kept take 80 % of `storage.bytes_max`. These are messages that \
         an uplink lacks, and those of topics with `when_full = \"refuse\"`.",
        "None.", "Raise the limit, shorten the retention, or let the uplinks catch up.";
    StorageShortage = "storage.shortage", Warning, ShownWith("room"),
        "Other files have filled the disk of a single gateway, so it [reuses the \
         space](operations.md#a-full-disk) of its oldest messages.",
        "Messages that nobody waits for are deleted before their retention ends.",
        "Delete other files on the disk.";
    StorageFull = "storage.full", Failure, FoundBy("room"),
        "There is no space left, so messages are refused, or dropped before an uplink has them.",
        "Messages for topics with `when_full = \"refuse\"` are blocked, and other topics lose \
         their oldest messages. If other files fill the disk and no space can be reused, all \
         messages are blocked.",
        "Free space on the disk, or act as for `storage.filling`.";
    StorageCompacted = "storage.compacted", Warning, ShownWith("room"),
        "Compacted topics and retained messages have used up [their \
         share](concepts.md#the-share-of-compacted-topics) of the log.",
        "Messages with a new key are blocked, and Kafka producers get KAFKA_STORAGE_ERROR. New \
         topics are [not retained](mqtt.md#retained-messages).",
        "Delete keys or topics, let the uplinks catch up, or raise `storage.bytes_max` or \
         `storage.compacted_percent_max`.";
    StoragePoisoned = "storage.poisoned", Failure, ShownWith("data folder"),
        "A write or sync to the disk failed.", "Messages are blocked.",
        "Check the SD card. The gateway retries automatically.";
    StorageStuck = "storage.stuck", Failure, ShownWith("data folder"),
        "A write to the disk has not returned for 20 seconds.",
        "Messages are blocked. `/ready` answers 503, so that a virtual address moves to another \
         gateway.",
        "Check the SD card and its power supply. The alarm ends when the disk answers.";
    StorageReadOnly = "storage.readonly", Failure, FoundBy("data folder"),
        "The gateway cannot write its log. The disk has turned read-only, or the log was written \
         by a newer version, or it no longer matches the log of the site.",
        "Messages are blocked. QoS 0, reading and forwarding continue.",
        "[Replace the SD card](operations.md#replace-a-card), or install the version that the \
         alarm names. A gateway in a site copies the log from the others by itself.";
    StorageQuarantined = "storage.quarantined", Failure, ShownWith("data folder"),
        "Messages were lost, or damaged files were moved to `quarantine/` in the data folder.",
        "None.",
        "`status` names the lost offsets. A gateway in a site fetches them from the others, and \
         forwarding of their partition waits up to an hour for that. On a single gateway, check \
         users, devices and rights, because a lost change is undone. Then delete `quarantine/` and \
         restart to clear the alarm.";
    StorageVolatile = "storage.volatile", Failure, FoundBy("filesystem"),
        "The data folder is only in memory, as on tmpfs or under the overlay of a read-only root.",
        "Messages are acknowledged as usual, and a power cut or a reboot loses them.",
        "Move `storage.dir` to a disk, or accept the risk with `storage.allow_volatile = true`.";
    ClockUnsynced = "clock.unsynced", Warning, FoundBy("clock"),
        "The gateway's clock has not been set. This alarm alone leaves the verdict at `OK`.",
        "None.",
        "Give the gateway a time source. [Timestamps are corrected](forwarding.md#timestamps) \
         once the clock is set.";
    ClockRefused = "clock.refused", Failure, ShownWith("clock"),
        "A Kafka cluster rejects messages because the gateway's clock is wrong.",
        "None; the messages wait.", "Set the clock. The timestamps are then corrected.";
    ClockWrong = "clock.wrong", Warning, ShownWith("clock"),
        "The machine's clock is more than a minute from that of a Kafka cluster, or a command was \
         dated far in the future.",
        "Unless a time service confirms the clock, commands expire by the cluster's time.",
        "Give the machine a time service, or set the cluster's clock if that one is wrong.";
    ConfigRejected = "config.rejected", Failure, FoundBy("configuration"),
        "The configuration file was rejected: it is missing, has errors, cannot be applied, or was \
         on trial and not kept.",
        "None. The previous settings still apply, or after a restart those of `last-good.toml`.",
        "Put the file back, or fix the line that the alarm names, and run `edge-broker reload`.";
    ConfigPending = "config.pending", Warning, FoundBy("configuration"),
        "A reload has changed keys that need a restart.", "None. The other changes apply.",
        "Restart the gateway, or undo those changes and reload.";
    ConfigUnapplied = "config.unapplied", Warning, ShownWith("configuration"),
        "A gateway of a site was restarted with an edit of `central.include`, `central.exclude` or \
         a route, and [existing topics do not follow it yet](configuration.md#files-in-a-site).",
        "None. Those topics are forwarded and kept as before the edit.",
        "Run `edge-broker reload`, or undo the edit.";
    AccountsFile = "accounts.file", Failure, ShownWith("files"),
        "A `password_file` or `acl_file` of `[mqtt]` or of a listener cannot be used.",
        "The users and rights that were read last stay in force. After a restart there are none.",
        "Fix the line that the alarm names. The file is reloaded automatically.";
    AccountsRefused = "accounts.refused", Failure, ShownWith("logins"),
        "A program on this machine keeps being refused, because it has no login.",
        "That program can neither publish nor read.",
        "Give it a user with `edge-broker user add NAME`, or \
         [admit it without one](security.md#who-may-connect). The alarm ends within six minutes \
         of the last refusal.";
    MqttCertificate = "mqtt.certificate", Warning, FoundBy("certificate"),
        "A listener's certificate expires within 30 days and is in the last quarter of its life, \
         or its files cannot be used.",
        "TLS clients cannot connect once it has expired.",
        "[Renew it](security.md#certificates).";
    DevicePort = "device.port", Failure, FoundBy("serial"),
        "A serial port for devices is missing, cannot be opened, or is used by another program. \
         Or `device.socket` cannot be created.",
        "The devices at that port keep their messages until their outboxes are full.",
        "Fix [the cause](devices.md) that the alarm names. A serial port is tried again each \
         second, and the socket at the next start.";
    DeviceLine = "device.line", Failure, ShownWith("serial"),
        "For a minute, a serial port has been missing or unusable, or has received bytes but no \
         valid frame. Or a device keeps answering too late.",
        "The devices on that line keep their messages until their outboxes are full.",
        "Check the adapter, the wiring and the setting that the alarm names. `edge-broker device \
         list` says when each device was last heard.";
    MemoryPressure = "memory.pressure", Warning, ShownWith("memory"),
        "Something was refused or dropped for lack of memory within the last five minutes, the \
         budget is used up, or the process uses more than `memory.bytes_max`.",
        "See [Memory](operations.md#memory).",
        "Raise the limit, connect fewer clients, or delete unused sessions.";
    RetainedFull = "retained.full", Warning, ShownWith("memory"),
        "The index of retained messages is full.",
        "A retained message for a new topic is [refused or not \
         retained](mqtt.md#retained-messages).",
        "Clear retained messages, or raise the setting that the alarm names.";
    SiteAway = "site.away", Failure, FoundBy("site"),
        "Another gateway of the site has been silent for a minute.",
        "None, but messages are on fewer disks.",
        "Check its power and network. If it will not return, run `edge-broker site remove NAME`. \
         That needs a leader, so the alarm may advise a \
         [promotion](replication.md#two-gateways-without-a-referee) first.";
    SiteSingleCopy = "site.single_copy", Warning, FoundBy("site"),
        "New messages are on one disk only, because the other gateways are offline, or because a \
         route has `ack = \"site\"` and there is no other gateway.",
        "Messages of routes with `ack = \"site\"` wait for their acknowledgement.",
        "Bring the other gateways back. They catch up by themselves.";
    SiteSpooling = "site.spooling", Warning, FoundBy("site"),
        "This gateway cannot get messages into the site's log, so it writes them to its spool.",
        "It acknowledges messages from its own disk and delivers them to its own subscribers. \
         [Some things wait](replication.md#while-nobody-leads).",
        "Bring back the other gateways or the links to them.";
    SiteSpool = "site.spool", Failure, ShownWith("site"),
        "The spool is full or cannot be read.", "Messages wait for their acknowledgement.",
        "Free disk space, or check the SD card.";
    SiteReferee = "site.referee", Failure, FoundBy("referee"),
        "A site of two gateways has no referee that answers.", "None while both gateways run.",
        "Bring the referee back, or correct the key `site.referee`.";
    SiteConfig = "site.config", Warning, ShownWith("site"),
        "Gateways of the site differ in \
         [settings that have to agree](configuration.md#files-in-a-site).",
        "Their messages and logins are treated differently at each gateway, or after a takeover.",
        "Make the settings that the alarm names the same everywhere, and reload.";
    SiteBehind = "site.behind", Warning, ShownWith("site"),
        "This gateway was offline for so long that it has to copy the log from the others.",
        "None.",
        "Wait. The gateway restarts by itself when the copy is complete. Until then its log may \
         exceed `storage.bytes_max` by the part of the old log that cannot go yet, usually a few \
         slices, and by what the site drops during the copy.";
    SiteUnreadable = "site.unreadable", Warning, ShownWith("site"),
        "Another gateway runs a newer version whose messages this one cannot read.",
        "That gateway's messages wait there.", "[Update](upgrading.md) this gateway.";
    SiteVersion = "site.version", Failure, ShownWith("site"),
        "Another gateway runs version 0.3 or earlier, so this one does not work with it.",
        "None. Messages may be spooled, and submitted later.",
        "Stop all gateways, and [update](upgrading.md) them together.";
    SitePort = "site.port", Failure, ShownWith("site"),
        "The other gateways cannot reach this one, because its UDP port is in use or \
         `site.listen` is not an address of this machine.",
        "None. Messages are spooled and submitted later.",
        "Set `site.listen` to a free port, as in `\":4885\"`, and restart.";
    SiteMerging = "site.merging", Warning, ShownWith("site"),
        "This gateway has joined a site, and messages from before are still on its disk only.",
        "New messages wait behind them, for at most 45 s.",
        "Wait. If the alarm stays, check that the site has a leader and free space, and see the \
         gateway's log.";
    SiteRemoved = "site.removed", Failure, ShownWith("site"),
        "This gateway was removed from its site, or another one has replaced it.",
        "Their messages stay on this gateway's disk.",
        "Invite it again, or move its clients to the site.";
    SiteDuplicate = "site.duplicate", Failure, ShownWith("site"),
        "A [copy of a member's data folder](replication.md#copies-of-a-data-folder) runs beside \
         that member, and is refused.",
        "Messages of the copy's clients stay on its disk.",
        "Stop the copy, and the alarm ends within a minute. Or invite it as a gateway of its \
         own.";
}
