//! The text at the end of each `--help` page, with examples and an explanation of the command's
//! output.
//!
//! A test parses every example, so none can use a flag that does not exist.

/// `edge-broker --help`.
pub const FIRST_STEPS: &str = "\
To set up a gateway for the devices on your network:
  edge-broker init

Or try it on this machine, with a second terminal:
  edge-broker serve
  edge-broker publish home/temp 21.5
  edge-broker tail home/temp

Terms:
  uplink      a destination for forwarding: Kafka, MQTT, HTTP or an archive
  central     your Apache Kafka cluster
  topic       a log of messages, as in Kafka
  MQTT topic  a name such as home/temp; by default, stored in the topic mqtt";

/// `edge-broker serve --help`.
pub const SERVE: &str = "\
Stop it with Ctrl-C or SIGTERM. A power cut is safe, too: it loses no message that was acknowledged
at the default level.

Examples:
  edge-broker serve                                     # only programs on this machine connect
  edge-broker serve --mqtt :1883                        # so do users on the network; see user add
  edge-broker serve --mqtt :1883 --allow-anonymous      # so does everybody on the network
  edge-broker serve --central kafka.example.com:9092    # forward MQTT messages to this Kafka
  edge-broker serve --uplink mqtts://hub.example.com    # or to this MQTT broker
  edge-broker serve --data /mnt/ssd/edge-broker         # keep the data in this folder";

/// `edge-broker demo --help`.
pub const DEMO: &str = "\
The demo needs no Kafka and no network. It runs on this machine, on ports and in a temporary folder
of its own. The last line says PASS or FAIL.

Examples:
  edge-broker demo
  edge-broker demo --seconds 60 --devices 100 --rate 5000
  edge-broker demo --central kafka.example.com:9092     # forward to a real Kafka
  edge-broker demo --dashboard                          # keep running, with a link to look at
  edge-broker demo --mqtt-uplink                        # the bridge to an MQTT broker
  edge-broker demo --site                               # two gateways with one log";

/// `edge-broker check-config --help`.
pub const CHECK_CONFIG: &str = "\
Examples:
  edge-broker check-config plant.toml                   # every mistake, with its line
  edge-broker check-config --effective > all.toml       # every key with its value, explained

Each key has a variable, which wins over the file: EDGE_BROKER_CENTRAL__BOOTSTRAP=a:9092,b:9092 sets
central.bootstrap. This command reads them as serve does.";

/// `edge-broker device add --help`.
pub const DEVICE_ADD: &str = "\
The device proves that it has the key without sending it. Its library is firmware-client.

Examples:
  edge-broker device add press-7                        # the key, ready to paste
  edge-broker device add press-7 --allow 'dev/press-7/#' --allow shared/time
  edge-broker device add press-7 --format c > key.h";

/// `edge-broker user add --help`.
pub const USER_ADD: &str = "\
In a filter, %u stands for the name of the user and %c for the id of the client. Without filters and
groups, the user has the rights of the group default, which may use every topic until you set it.

Examples:
  edge-broker user add press-7                          # a new password, shown once
  edge-broker user add press-7 --publish 'dev/%u/#' --subscribe 'dev/%u/set/#'
  edge-broker user add anna --group operators --password-file -   # asks for a password
  edge-broker user add press-8 --no-password            # its certificate has the name press-8";

/// `edge-broker user set --help`.
pub const USER_SET: &str = "\
Without --add, each flag replaces the previous list, and '' empties it. Connected clients get their
new rights within seconds, and those of a locked user are disconnected.

Examples:
  edge-broker user set anna --add --subscribe '$admin/view'
  edge-broker user set press-7 --subscribe 'dev/press-7/set/#' --subscribe time
  edge-broker user set anna --group default             # has the rights of the group default
  edge-broker user set press-7 --messages-per-s 50 --connections 4
  edge-broker user set press-7 --lock                   # also: --unlock";

/// `edge-broker user password --help`.
pub const USER_PASSWORD: &str = "\
Clients that are connected with the old password are disconnected within seconds. Setting the
password that the user already has changes nothing.

Examples:
  edge-broker user password press-7                     # a new one, shown once
  edge-broker user password anna --password-file new.txt";

/// `edge-broker group set --help`.
pub const GROUP_SET: &str = "\
Two groups cover clients that have no rules of their own. Until you set their rules, their members
may use every topic:
  default      users without filters and groups, and names in certificates
  anonymous    clients without a user name, where they may connect. Once a user exists, this
               machine's programs need a login, unless you give this group rights.

Each flag replaces the previous list, and '' empties it. Each user of a group has its quota in full.

Examples:
  edge-broker group set sensors --publish 'sensors/%u/#'
  edge-broker group set operators --publish '#' --subscribe '#' --deny 'plant/+/recipe/#'
  edge-broker group set anonymous --subscribe 'public/#'
  edge-broker group set anonymous --publish-bytes-per-s 1MiB
  edge-broker group set presses --client-id 'press-*' --subscribe time";

/// `edge-broker import mosquitto --help`.
pub const IMPORT_MOSQUITTO: &str = "\
The command also reads included files, and prints the new configuration. Lines that have no
counterpart are listed in comments at the end, each with what to do about it.

Each `connection` becomes an [[uplink]]. Its password is not printed, but saved as NAME.password,
which only its owner may read. The command changes nothing else. With --data, the configuration
names that data folder.

Examples:
  edge-broker import mosquitto > edge-broker.toml
  edge-broker import mosquitto --json                   # the same, and its remarks as lists
  edge-broker check-config edge-broker.toml
  edge-broker serve --config edge-broker.toml           # once mosquitto is stopped
  edge-broker import mosquitto-db                       # its messages and sessions; see --help";

/// `edge-broker import mosquitto-db --help`.
pub const IMPORT_MOSQUITTO_DB: &str = "\
A client that reconnects finds its session, its subscriptions and its queued messages. Messages and
sessions that the gateway already has are not changed, so a second run adds only what is new.

Queued messages are delivered at least once: one that was in flight when Mosquitto stopped may
arrive again. They go only to the clients that they were queued for, and to central.

A client that connects before its session is imported gets a new, empty one. So run the gateway on
another port until the import is complete:
  sudo systemctl disable --now mosquitto                # it writes the file when it stops
  edge-broker serve --config edge-broker.toml --mqtt localhost:1884
  sudo edge-broker import mosquitto-db --data DIR       # in a second terminal; serve prints DIR
  edge-broker serve --config edge-broker.toml           # after Ctrl-C in the first one

Examples:
  edge-broker import mosquitto-db /mnt/old/mosquitto.db
  edge-broker import mosquitto-db --json                # counts, and what was left out";

/// `edge-broker topic create --help`.
pub const TOPIC_CREATE: &str = "\
The most useful settings are below. The other topic settings of Apache Kafka are accepted, too.
  retention.ms=86400000     delete messages after this time; -1 = never
  retention.bytes=-1        largest size of one partition; -1 = no limit
  max.message.bytes=1048588 largest message or batch
  cleanup.policy=compact    keep the newest message of each key; or delete, or compact,delete
  edge.forward=false        do not forward the topic to central
  edge.priority=high        forward it before all other topics; or normal
  edge.when_full=refuse     refuse new messages when the log is full; or inherit, or drop-oldest

Examples:
  edge-broker topic create alarms --partitions 4 retention.ms=-1
  edge-broker topic create states cleanup.policy=compact";

/// `edge-broker topic describe --help`.
pub const TOPIC_DESCRIBE: &str = "\
How to read it:
  START       offset of the oldest message
  FORWARDED   central has all messages before this offset
  COMMITTED   readers see all messages before this offset
  END         offset that the next message gets";

/// `edge-broker topic set --help`.
pub const TOPIC_SET: &str = "\
For the settings, see `edge-broker topic create --help`. To add partitions, set partitions=4.

Example:
  edge-broker topic set alarms retention.ms=30d retention.bytes=1G";

/// `edge-broker tail --help`.
pub const TAIL: &str = "\
Examples:
  edge-broker tail mqtt                                 # the newest ten, then each new one
  edge-broker tail mqtt -e                              # print all messages, then exit
  edge-broker tail 'plant/+/temp' --since 10m           # by MQTT topic, of the last ten minutes
  edge-broker tail mqtt --format '%o %k %s\\n'           # offset, key, payload

In a line, mqtt[0]@18211 is offset 18211 in partition 0 of the topic mqtt, and q1 is QoS 1.";

/// `edge-broker last --help`.
pub const LAST: &str = "\
Examples:
  edge-broker last                                      # every topic
  edge-broker last 'plant/+/temp'                       # time, topic and payload of each oven
  edge-broker last 'plant/#' --json                     # one object on each line

A message need not be retained to be shown. MQTT clients get the same by subscribing to
$last/plant/#, and HTTP clients at /last/plant/%23.";

/// `edge-broker publish --help`.
pub const PUBLISH: &str = "\
The answer says where the message is: `acked disk mqtt[0]@18212` is on disk, in partition 0 of the
topic mqtt, at offset 18212.

Examples:
  edge-broker publish plant/press1/temp 71.3            # an MQTT topic: subscribers get it
  edge-broker publish recipes '{\"id\":7}' --key press1   # a topic that exists; key of the record
  edge-broker publish --retain plant/press1/state on    # kept for later subscribers";

/// `edge-broker status --help`.
pub const STATUS: &str = "\
How to read it:
  PUBACK p50, p99   median and 99th percentile of the time until the acknowledgement
  denied, limits    why MQTT clients were refused since the start; the log names them
  backlog, WAITING  messages that an uplink does not have yet
  PARKED            central rejects this topic; a line below gives the reason and the remedy
  lost              messages that the disk lost
  dropped           messages dropped for any other cause; edge-broker ledger explains each

The exit code is 0 if all is well, 1 if devices are served but an alarm needs your attention, 2 if
messages are not being stored, and 3 if no gateway answers. With --alive it is 0 whatever the alarms
are, also while the log is being opened, and 1 if the gateway is gone or has hung for 10 s.";

/// `edge-broker clients --help`.
pub const CLIENTS: &str = "\
How to read it:
  FILTERS     topic filters that the client subscribed to
  IN/s        messages a second from it in the last 5 to 10 seconds, also across reconnects
  IN, OUT     messages that it has sent and received since it connected
  IN FLIGHT   QoS 1 and 2 messages in flight, in both directions
  BUFFER      bytes that the gateway buffers for it, which grow if it does not read

Examples:
  edge-broker clients 'press-*'
  edge-broker clients --sort in -n 10                   # the ten that send the most right now
  edge-broker clients --all                             # with Kafka clients and devices
  edge-broker clients --gone '10.0.0.7:*'               # by client id, user, address or reason";

/// `edge-broker sessions --help`.
pub const SESSIONS: &str = "\
A client with a persistent session (clean_session=0) receives the messages that it missed when it
reconnects. The sessions with the longest queues are listed first.

How to read it:
  WAITING     messages queued for the client; 12+ means that the gateway is still counting
  EXPIRED     further messages, which have expired and will be dropped; 12+ means at least 12
  ENDS IN     time until the session expires, unless its client reconnects
  $share/…    a shared subscription: each message goes to one of its clients

Example:
  edge-broker sessions 'press-*'";

/// `edge-broker subscriptions --help`.
pub const SUBSCRIPTIONS: &str = "\
Examples:
  edge-broker subscriptions --topic plant/press1/temp   # who gets the messages of this topic
  edge-broker subscriptions hmi                         # what the client hmi subscribed to
  edge-broker subscriptions 'plant/*'                   # filters that begin with plant/";

/// `edge-broker retained --help`.
pub const RETAINED: &str = "\
Clearing publishes an empty retained message to each topic, as a client would: subscribers that are
connected get it.

Examples:
  edge-broker retained 'plant/+/state'
  edge-broker retained 'plant/press1/+' --clear         # says how many there are, and asks";

/// `edge-broker kick --help`.
pub const KICK: &str = "\
The client's will is published. Most clients reconnect at once; to keep a user out, lock it:
  edge-broker user set NAME --lock

Examples:
  edge-broker kick press-7
  edge-broker kick press-7 --forget                     # it comes back as a new client
  edge-broker kick 'test-*' --forget --yes              # also the sessions of offline clients";

/// `edge-broker topic delete --help`.
pub const TOPIC_DELETE: &str = "\
The question names how many messages the topic has, and how many of them central lacks. Without a
terminal nothing is asked. Messages that central, a session or a consumer group still lacked are
counted in the ledger.

Examples:
  edge-broker topic delete old-orders
  edge-broker topic delete old-orders --yes";

/// `edge-broker ledger --help`.
pub const LEDGER: &str = "\
Every acknowledged message is delivered to each of its readers, still waits for it, or is counted
here. Readers are central, MQTT sessions, shared subscriptions, devices and Kafka consumer groups.
A message counts once for each reader that misses it, and it may still be in its topic for others.
The ledger is stored in the log: it survives restarts, and all gateways of a site have the same.

Columns:
  MESSAGES   how many; for subscriber_gap, how many gaps of unknown size
  CAUSE      why; the text below the table explains each cause and says what to do
  TOPIC      the topic they were in; - where a session lost messages of any topic
  CHOSEN     yes = you chose it, by retention, expiry, a deletion or rights
             no  = after such a drop of acknowledged messages, status is DEGRADED for 15 minutes

Messages at QoS 0 are counted, too. They were never acknowledged, so they do not change the status.

Examples:
  edge-broker ledger
  edge-broker ledger --topic mqtt --since 7d
  edge-broker ledger --json                             # with times in ms, and the lost offsets";

/// `edge-broker uplink retry --help`.
pub const CENTRAL_RETRY: &str = "\
Example:
  edge-broker uplink retry recipes";

/// `edge-broker uplink list --help`.
pub const UPLINK_LIST: &str = "\
States:
  up, down   this gateway runs the uplink, and its server answers or does not
  standby    another gateway leads and runs it, or an alarm says why it cannot run
  missing    the log still keeps messages for it, but it is not in the configuration";

/// `edge-broker uplink init --help`.
pub const UPLINK_INIT: &str = "\
It writes the file .edge-archive into the uplink's folder. The gateway writes only where that file
is, so a disk that is not mounted never fills the card. Run it once for each new disk. It needs no
running gateway, and leaves an archive that exists as it is.

Example:
  edge-broker uplink init usb";

/// `edge-broker uplink flush --help`.
pub const UPLINK_FLUSH: &str = "\
An archive collects messages for interval_s. This writes them now, as before you take a disk out or
run a query. With any kind of uplink, it waits until the server has all that waited when it began,
and shows why if that takes long. Ctrl-C ends only the wait.

It also ends the linger_ms of an uplink to Kafka or to an HTTP server. In a site of several
gateways, it does that only at the leader.

Examples:
  edge-broker uplink flush lake
  timeout 5m edge-broker uplink flush usb && umount /mnt/usb";

/// `edge-broker uplink skip --help`.
pub const UPLINK_SKIP: &str = "\
Each message that waits in a blocked topic gets one more try. Those that the
server refuses go to the topic _dead_letter, and the others are delivered.
Ctrl-C ends only the wait. In a site, run this at the leader.

Examples:
  edge-broker uplink skip cloud --dry-run
  edge-broker uplink skip cloud
  edge-broker uplink resend cloud --dead-letters";

/// `edge-broker uplink forget --help`.
pub const UPLINK_FORGET: &str = "\
First remove its section from the configuration of every gateway of the site, and reload them. If
you add an uplink of the same name later, it starts anew.

Example:
  edge-broker uplink forget aws";

/// `edge-broker site invite --help`.
pub const SITE_INVITE: &str = "\
The first invitation turns a single gateway into a site. A token is valid for 15 minutes and for one
gateway. Keep it secret, because whoever joins with it can read all messages.

Examples:
  edge-broker site invite                               # prints the command for the other gateway
  edge-broker site invite --json                        # the token, for a program";

/// `edge-broker site join --help`.
pub const SITE_JOIN: &str = "\
The gateway copies the log of the site while it keeps serving its clients, and then restarts by
itself as a member. Its earlier messages are added to the site's topics of the same names. The
sessions of its MQTT clients and the offsets of its consumer groups are not kept.

Examples:
  edge-broker site join -                               # asks for the token, so ps cannot show it
  edge-broker site join TOKEN --name gw2
  edge-broker site join TOKEN --replaces gw2            # a new card in the place of gw2";

/// `edge-broker site status --help`.
pub const SITE_STATUS: &str = "\
How to read it:
  may fail    the site would survive the failure of any one of these gateways
  leads       the leader, which assigns offsets and forwards to central
  follows     a follower, which has the same log and can take over
  copies      a new member that is still copying the log
  away        a gateway that is off, or has no link to this one
  BEHIND      the number of log entries that the gateway lacks
  spools      the gateway keeps messages on its own disk until it can submit them to a leader";

/// `edge-broker site remove --help`.
pub const SITE_REMOVE: &str = "\
Stop that gateway first, so that its clients and the virtual address move to the others. A removed
gateway that runs still acknowledges messages, and they wait on its disk until you invite it again.
To replace it with a new one in a single step, see edge-broker site join --help.

Example:
  edge-broker site remove gw2";

/// `edge-broker site promote --help`.
pub const SITE_PROMOTE: &str = "\
Use this only if no gateway leads, no referee can decide, and all other gateways are off. If one is
still running, two gateways lead. When they meet again, its newest messages get new offsets, so the
offsets that its readers have seen are no longer valid.

Example:
  edge-broker site promote --the-other-is-off";

/// `edge-broker referee --help`.
pub const REFEREE: &str = "\
When two gateways cannot reach each other, neither has a quorum, and the referee decides which one
continues. Run it on any machine with its own power supply, such as a router, a NAS or a PLC. It
serves any number of sites, and it may be off as long as both gateways can reach each other.

On both gateways: site.referee = \"10.0.0.9:4883\"

Examples:
  edge-broker referee
  edge-broker referee --listen 10.0.0.9:4883 --data /var/lib/edge-referee";

/// `edge-broker certificate --help`.
pub const CERTIFICATE: &str = "\
Use this if your plant has no certificates of its own. It creates a certificate authority, and a
server certificate for all names and addresses of this machine:
  ca.crt       copy it to each client, so that the client can verify this gateway
  ca.key       signs certificates. Keep it secret: whoever has it can pose as this gateway
  server.crt   the certificate that the gateway presents to clients
  server.key   the private key of that certificate

Run it again to renew the server certificate. The authority stays the same, so clients need no
change, and a running gateway picks up the new files by itself.

Examples:
  edge-broker certificate                               # prints the lines for the configuration
  edge-broker certificate --rsa                         # for Tasmota and other small devices
  edge-broker certificate --name mqtt.plant.example --name 203.0.113.7
  edge-broker certificate client press-7                # a client certificate";

/// `edge-broker certificate client --help`.
pub const CERTIFICATE_CLIENT: &str = "\
A client with a certificate needs no password. To make a listener ask for certificates, set
client_ca_file in its [[mqtt.listener]] or [[kafka.listener]] section.

Example:
  edge-broker certificate client press-7                # press-7.crt and press-7.key";
