// reader.js ADDRESS COUNT: prints so many values of the topic `mqtt`, with KafkaJS's defaults.

const { Kafka, logLevel } = require('kafkajs')

async function read(address, count) {
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId: 'kafkajs' })
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    console.error(payload.error)
    process.exit(1)
  })
  await consumer.subscribe({ topic: 'mqtt', fromBeginning: true })
  let left = count
  await consumer.run({
    eachMessage: async ({ message }) => {
      left -= 1
      const isLast = left === 0
      process.stdout.write(`${message.value}\n`, () => isLast && process.exit(0))
    },
  })
}

read(process.argv[2], Number(process.argv[3]))
