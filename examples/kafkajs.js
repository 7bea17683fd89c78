// The first steps of every introduction to Kafka, with KafkaJS: a topic, a producer, a consumer.
//
// The gateway needs no setting for it. Start one with `edge-broker serve`, then:
//
//     npm install kafkajs
//     node examples/kafkajs.js            # or with the address of a gateway: 192.168.1.5:9092

const { Kafka } = require('kafkajs')

const kafka = new Kafka({ brokers: [process.argv[2] ?? 'localhost:9092'] })

async function createTopic() {
  const admin = kafka.admin()
  await admin.connect()
  await admin.createTopics({
    topics: [{ topic: 'my-topic', numPartitions: 3, replicationFactor: 1 }],
  })
  await admin.disconnect()
}

// `send` returns when the message is on the gateway's disk.
async function produce() {
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic: 'my-topic', messages: [{ value: 'Hello KafkaJS user!' }] })
  await producer.disconnect()
}

// The gateway keeps the place of the group, so the next run gets only newer messages.
async function consume() {
  const consumer = kafka.consumer({ groupId: 'my-group' })
  await consumer.connect()
  await consumer.subscribe({ topic: 'my-topic', fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ topic, partition, message }) => {
      console.log(`${topic}[${partition}]@${message.offset} ${message.value}`)
    },
  })
  process.once('SIGINT', () => consumer.disconnect()) // Ctrl-C
}

createTopic().then(produce).then(consume)
