// A member of the group `crew` that reads the topic `work` with KafkaJS until SIGINT.
// It prints each share of partitions that it is given, and each message. Argument: the address.

const { Kafka, logLevel } = require('kafkajs')

const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.NOTHING })
const consumer = kafka.consumer({ groupId: 'crew', heartbeatInterval: 200, maxWaitTimeInMs: 200 })

async function work() {
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    console.log('share', (payload.memberAssignment.work ?? []).sort().join(' '))
  })
  await consumer.connect()
  await consumer.subscribe({ topic: 'work', fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`read ${message.value}`) })
}

process.once('SIGINT', () => consumer.disconnect())
work()
