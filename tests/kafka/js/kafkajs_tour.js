// The tour of `tours.rs` with KafkaJS. Arguments: address, SASL mechanism, user, password.

const { Kafka, CompressionTypes, ConfigResourceTypes, logLevel } = require('kafkajs')

const [address, mechanism, username, password] = process.argv.slice(2)
const sasl = { mechanism: mechanism.toLowerCase(), username, password }
const kafka = new Kafka({ brokers: [address], sasl, logLevel: logLevel.NOTHING })
const TIME_MS = 1_700_000_000_000

async function topics(admin) {
  const configEntries = [{ name: 'retention.ms', value: '-1' }]
  const tour = { topic: 'tour', numPartitions: 3, configEntries }
  await admin.createTopics({ topics: [tour, { topic: 'copies' }, { topic: 'scrap' }] })
  await admin.deleteTopics({ topics: ['scrap'] })
  const resources = [{ type: ConfigResourceTypes.TOPIC, name: 'tour' }]
  const described = await admin.describeConfigs({ resources, includeSynonyms: true })
  for (const entry of described.resources[0].configEntries) {
    console.log('setting', entry.configName, entry.configValue)
  }
}

async function produce(from, to) {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  for (let n = from; n < to; n++) {
    const headers = { n: `${n}` }
    const message = { partition: n % 3, key: `k${n}`, value: `v${n}`, headers }
    const messages = [{ ...message, timestamp: `${TIME_MS + n}` }]
    const compression = CompressionTypes.GZIP
    const [acked] = await producer.send({ topic: 'tour', messages, compression })
    console.log('acked', acked.partition, acked.baseOffset, message.value)
  }
  await producer.disconnect()
}

// Gives the first `count` messages of a new member of a group.
async function read(groupId, topic, count, { autoCommit = false, seek } = {}) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: !seek })
  const all = []
  await new Promise((done, fail) => {
    const eachMessage = async ({ partition, message }) => {
      if (all.push({ partition, ...message }) === count) done()
    }
    consumer.run({ autoCommit, eachMessage }).catch(fail)
    if (seek) consumer.seek({ topic, ...seek })
  })
  await consumer.disconnect()
  return all.slice(0, count)
}

async function transactions() {
  const producer = kafka.producer({ transactionalId: 'copier', maxInFlightRequests: 1 })
  await producer.connect()
  for (const value of ['first', 'aborted', 'second']) {
    const transaction = await producer.transaction()
    await transaction.send({ topic: 'copies', messages: [{ value }] })
    if (value !== 'first') {
      const places = value === 'second' ? [0, 1] : [2]
      const partitions = places.map(partition => ({ partition, offset: '11' }))
      const topics = [{ topic: 'tour', partitions }]
      await transaction.sendOffsets({ consumerGroupId: 'tourists', topics })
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
  for (const m of await read('tourists', 'tour', 30, { autoCommit: true })) {
    console.log(`read ${m.partition} ${m.offset} ${m.key} ${m.value} ${m.headers.n} ${m.timestamp}`)
  }
  await produce(30, 33)
  for (const m of await read('tourists', 'tour', 3)) console.log(`resumed ${m.value}`)
  const places = await admin.fetchTopicOffsetsByTimestamp('tour', TIME_MS + 10)
  const seek = places.find(place => place.partition === 0)
  for (const m of await read('seekers', 'tour', 1, { seek })) console.log(`sought ${m.value}`)
  await transactions()
  for (const m of await read('readers', 'copies', 2)) console.log(`copy ${m.offset} ${m.value}`)
  const [{ partitions }] = await admin.fetchOffsets({ groupId: 'tourists', topics: ['tour'] })
  for (const { partition, offset } of partitions) console.log('committed', partition, offset)
  for (const name of await admin.listTopics()) console.log('topic', name)
  await admin.disconnect()
}

tour()
