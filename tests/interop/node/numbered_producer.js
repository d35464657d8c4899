// The kafkajs version of tests/harness/numbered_producer.py.
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, logLevel } = require('kafkajs')

async function main(bootstrap, topic, partitions, pauseMs, settings) {
  const kafka = new Kafka({ brokers: bootstrap.split(','), clientId: topic, logLevel: logLevel.NOTHING })
  const producer = kafka.producer(JSON.parse(settings))
  const reports = []
  process.stdin.resume()
  await producer.connect()
  for (let number = 0; !process.stdin.readableEnded; number++) {
    const messages = Array.from({ length: Number(partitions) }, (_, partition) => ({ partition, value: `${number}` }))
    for (const { partition, baseOffset } of await producer.send({ topic, messages })) {
      reports.push(`${partition} ${number} ${baseOffset}`)
    }
    await sleep(Number(pauseMs))
  }
  await producer.disconnect()
  console.log(reports.join('\n'))
}

main(...process.argv.slice(2))
