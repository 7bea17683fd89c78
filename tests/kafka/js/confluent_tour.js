// The tour of `tours.rs` with Confluent's client for JavaScript, which cannot describe settings.
// Arguments: address, SASL mechanism, user, password.

const { Kafka, CompressionTypes, logLevel } = require('@confluentinc/kafka-javascript').KafkaJS

const [address, mechanism, username, password] = process.argv.slice(2)
const sasl = { mechanism: mechanism.toLowerCase(), username, password }
const kafka = new Kafka({ kafkaJS: { brokers: [address], sasl, logLevel: logLevel.ERROR } })
const TIME_MS = 1_700_000_000_000

async function topics(admin) {
  const configEntries = [{ name: 'retention.ms', value: '-1' }]
  const tour = { topic: 'tour', numPartitions: 3, configEntries }
  await admin.createTopics({ topics: [tour, { topic: 'copies' }, { topic: 'scrap' }] })
  await admin.deleteTopics({ topics: ['scrap'] })
}

async function produce(from, to) {
  const compression = CompressionTypes.LZ4
  const producer = kafka.producer({ kafkaJS: { idempotent: true, compression } })
  await producer.connect()
  for (let n = from; n < to; n++) {
    const headers = { n: `${n}` }
    const message = { partition: n % 3, key: `k${n}`, value: `v${n}`, headers }
    const messages = [{ ...message, timestamp: `${TIME_MS + n}` }]
    const [acked] = await producer.send({ topic: 'tour', messages })
    console.log('acked', acked.partition, acked.baseOffset, message.value)
  }
  await producer.disconnect()
}

// Gives a new member of a group, and its first `count` messages.
async function read(groupId, topic, count, { autoCommit = false, seek } = {}) {
  const consumer = kafka.consumer({ kafkaJS: { groupId, autoCommit, fromBeginning: !seek } })
  await consumer.connect()
  await consumer.subscribe({ topic })
  if (seek) consumer.seek({ topic, ...seek })
  const all = []
  await new Promise((done, fail) => {
    const eachMessage = async ({ partition, message }) => {
      if (all.push({ partition, ...message }) === count) done()
    }
    consumer.run({ eachMessage }).catch(fail)
  })
  return [consumer, all.slice(0, count)]
}

async function readAndLeave(...args) {
  const [consumer, all] = await read(...args)
  await consumer.disconnect()
  return all
}

async function transactions(consumer) {
  const producer = kafka.producer({ kafkaJS: { transactionalId: 'copier' } })
  await producer.connect()
  for (const value of ['first', 'aborted', 'second']) {
    const transaction = await producer.transaction()
    await transaction.send({ topic: 'copies', messages: [{ value }] })
    if (value !== 'first') {
      const places = value === 'second' ? [0, 1] : [2]
      const partitions = places.map(partition => ({ partition, offset: '11' }))
      await transaction.sendOffsets({ consumer, topics: [{ topic: 'tour', partitions }] })
    }
    await (value === 'aborted' ? transaction.abort() : transaction.commit())
  }
  await producer.disconnect()
}

async function tour() {
  const admin = kafka.admin()
  await admin.connect()
  await topics(admin)
  await produce(0, 30)
  for (const m of await readAndLeave('tourists', 'tour', 30, { autoCommit: true })) {
    console.log(`read ${m.partition} ${m.offset} ${m.key} ${m.value} ${m.headers.n} ${m.timestamp}`)
  }
  await produce(30, 33)
  const [member, resumed] = await read('tourists', 'tour', 3)
  for (const m of resumed) console.log(`resumed ${m.value}`)
  await transactions(member)
  await member.disconnect()
  const places = await admin.fetchTopicOffsetsByTimestamp('tour', TIME_MS + 10)
  const seek = places.find(place => place.partition === 0)
  for (const m of await readAndLeave('seekers', 'tour', 1, { seek })) {
    console.log(`sought ${m.value}`)
  }
  for (const m of await readAndLeave('readers', 'copies', 2)) {
    console.log(`copy ${m.offset} ${m.value}`)
  }
  const [{ partitions }] = await admin.fetchOffsets({ groupId: 'tourists', topics: ['tour'] })
  for (const { partition, offset } of partitions) console.log('committed', partition, offset)
  for (const name of await admin.listTopics()) console.log('topic', name)
  await admin.disconnect()
}

tour()
