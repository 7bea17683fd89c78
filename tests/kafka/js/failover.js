// failover.js ADDRESSES TOPIC: the same as python/failover.py, with KafkaJS.

const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, logLevel } = require('kafkajs')

const [addresses, topic] = process.argv.slice(2)
const kafka = new Kafka({ brokers: addresses.split(','), logLevel: logLevel.NOTHING })

async function produce() {
  const producer = kafka.producer()
  await producer.connect()
  for (let number = 0; ; await sleep(50)) {
    try {
      await producer.send({ topic, messages: [{ value: String(number) }] })
      console.log('acked', number++)
    } catch (error) {
      console.log('failed', error.message)
    }
  }
}

async function consume() {
  const consumer = kafka.consumer({ groupId: topic })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`read ${message.value}`) })
}

produce()
consume()
