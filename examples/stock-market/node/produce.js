// Produces the daily prices in a CSV file, one record every 20 ms.
const fs = require('fs');
const path = require('path');
const { setTimeout } = require('timers/promises');
const { Kafka, logLevel } = require('kafkajs');

const topic = 'stock-market';

async function produce(file) {
  const server = process.env.BOOTSTRAP_SERVERS || '127.0.0.1:19092';
  const kafka = new Kafka({ brokers: [server], logLevel: logLevel.ERROR });

  const admin = kafka.admin();
  await admin.connect();
  if (!(await admin.listTopics()).includes(topic)) {
    await admin.createTopics({ topics: [{ topic, numPartitions: 1 }] }); // one partition keeps the days in order
  }
  await admin.disconnect();

  const producer = kafka.producer();
  await producer.connect();
  const [header, ...days] = fs.readFileSync(file, 'utf8').trim().split(/\r?\n/).map((line) => line.split(','));
  let sent;
  for (const day of days) {
    const value = JSON.stringify(Object.fromEntries(header.map((name, i) => [name, day[i]])));
    [sent] = await producer.send({ topic, messages: [{ value }] });
    await setTimeout(20);
  }
  await producer.disconnect();
  console.log('sent up to offset', sent.baseOffset);
}

produce(process.argv[2] || path.join(__dirname, '..', 'prices.csv')).catch((error) => {
  console.error(error.message);
  process.exit(1);
});
