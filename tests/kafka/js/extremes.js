// extremes.js ADDRESS: KafkaJS with its defaults reads past a hole at the end of the topic `holed`,
// and sends much at once to the topic `wide`. It prints one fact a line.

const { Kafka, logLevel } = require('kafkajs')

const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.NOTHING })

async function readToEnd() {
  const consumer = kafka.consumer({ groupId: 'readers', maxWaitTimeInMs: 100 })
  await consumer.subscribe({ topic: 'holed', fromBeginning: true })
  await new Promise((done, fail) => {
    consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload }) => {
      if (payload.offsetLag === '0') done()
    })
    const eachMessage = async ({ message }) => console.log(`read ${message.value}`)
    consumer.run({ eachMessage }).catch(fail)
  })
  await consumer.disconnect()
}

async function sendMuch() {
  const producer = kafka.producer()
  await producer.connect()
  const messages = Array.from({ length: 1000 }, () => ({ value: Buffer.alloc(10_000, 'x') }))
  const acked = await producer.send({ topic: 'wide', messages })
  console.log('partitions', acked.length)
  const huge = { topic: 'wide', messages: [{ value: Buffer.alloc(9 << 20) }] }
  await producer.send(huge).catch(error => console.log('refused', error.type))
  await producer.disconnect()
}

sendMuch().then(readToEnd)
