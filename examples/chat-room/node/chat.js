// A chat client: it sends each line you type and prints other users' messages.
const readline = require('readline');
const { Kafka, logLevel } = require('kafkajs');

const room = 'chat-room';

async function chat(user) {
  const server = process.env.BOOTSTRAP_SERVERS || '127.0.0.1:19092';
  const kafka = new Kafka({ brokers: [server], logLevel: logLevel.ERROR });

  const admin = kafka.admin();
  await admin.connect();
  if (!(await admin.listTopics()).includes(room)) {
    await admin.createTopics({ topics: [{ topic: room, numPartitions: 1 }] });
  }
  await admin.disconnect();

  const producer = kafka.producer();
  await producer.connect();

  const consumer = kafka.consumer({
    groupId: 'chat-' + user, // one group per user, so each has their own offset
    sessionTimeout: 6000,
    heartbeatInterval: 2000,
    maxWaitTimeInMs: 1000,
  });
  await consumer.connect();
  await consumer.subscribe({ topic: room, fromBeginning: true });
  await consumer.run({
    autoCommitThreshold: 1,
    eachMessage: async ({ message }) => show(message.value, user),
  });

  console.log(`You are in the room, ${user}. Type a line to send it, or Ctrl-D to quit.`);
  const lines = readline.createInterface({ input: process.stdin });
  process.once('SIGINT', () => lines.close());
  for await (const line of lines) {
    await producer.send({ topic: room, messages: [{ value: JSON.stringify({ user, message: line }) }] });
  }
  await consumer.disconnect();
  await producer.disconnect();
}

function show(value, user) {
  try {
    const message = JSON.parse(value);
    if (message.user && message.user !== user) console.log(`${message.user}: ${message.message}`);
  } catch {
    // ignore records in other formats
  }
}

if (process.argv.length !== 3) {
  console.error('usage: node chat.js NAME');
  process.exit(1);
}
chat(process.argv[2]).catch((error) => {
  console.error(error.message);
  process.exit(1);
});
