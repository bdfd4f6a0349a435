// Prints each month's open, high, low, close and volume. After a restart, it resumes where it stopped.
const { Kafka, logLevel } = require('kafkajs');

const topic = 'stock-market';

async function consume(offset) {
  const server = process.env.BOOTSTRAP_SERVERS || '127.0.0.1:19092';
  const kafka = new Kafka({ brokers: [server], logLevel: logLevel.ERROR });

  const admin = kafka.admin();
  await admin.connect();
  if (!(await admin.listTopics()).includes(topic)) {
    await admin.createTopics({ topics: [{ topic, numPartitions: 1 }] }); // one partition keeps the days in order
  }
  await admin.disconnect();

  const consumer = kafka.consumer({
    groupId: 'monthly-prices', // committed offsets are stored under this name
    sessionTimeout: 6000,
    heartbeatInterval: 2000,
    maxWaitTimeInMs: 1000,
  });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });

  let month;
  let first;
  let days;
  const running = consumer.run({
    autoCommit: false,
    eachMessage: async ({ partition, message }) => {
      const day = JSON.parse(message.value);
      if (day.Date.slice(0, 7) !== month) {
        if (month) {
          show(month, first, Object.values(days));
          // Commit the start of the new month, so that a restart rereads the whole month.
          await consumer.commitOffsets([{ topic, partition, offset: message.offset }]);
        }
        [month, first, days] = [day.Date.slice(0, 7), message.offset, {}];
      }
      days[day.Date] = day; // keyed by date, because a reconnect may redeliver records
    },
  });
  if (offset) consumer.seek({ topic, partition: 0, offset }); // overrides the committed offset
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => consumer.disconnect());
  await running;
}

function show(month, offset, days) {
  const high = Math.max(...days.map((day) => day.High)).toFixed(2);
  const low = Math.min(...days.map((day) => day.Low)).toFixed(2);
  const volume = days.reduce((sum, day) => sum + Number(day.Volume), 0);
  console.log(`${month} from offset ${offset}: open ${days[0].Open} high ${high} low ${low}`,
    `close ${days.at(-1)['Close/Last']} volume ${volume}`);
}

consume(process.argv[2]).catch((error) => {
  console.error(error.message);
  process.exit(1);
});
