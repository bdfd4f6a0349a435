// The driver for KafkaJS. See e2e/doc.go for the line protocol. E2E_JS is the directory with its node_modules.
const { Kafka, logLevel } = require(process.env.E2E_JS + '/node_modules/kafkajs');

const [, , subcommand, bootstrap, topic, ...rest] = process.argv;
const say = (line) => process.stdout.write(line + '\n');
const logCreator = () => ({ namespace, log }) => process.stderr.write(`${namespace} ${log.message} ${log.error || ''}\n`);
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.WARN, logCreator, retry: { initialRetryTime: 100, maxRetryTime: 1000, retries: 60 } });

async function produce(from, to) {
  const producer = kafka.producer();
  await producer.connect();
  const messages = [];
  for (let i = Number(from); i < Number(to); i++) messages.push({ key: 'k' + i, value: 'v' + i });
  await producer.send({ topic, messages });
  await producer.disconnect();
  say('produced ' + messages.length);
}

async function consume(groupId) {
  // KafkaJS sends no heartbeats while its fetches fail, so the session must outlast a broker restart.
  const consumer = kafka.consumer({ groupId, sessionTimeout: 15000, heartbeatInterval: 500, rebalanceTimeout: 15000, metadataMaxAge: 5000, maxWaitTimeInMs: 500 });
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => say(('assigned ' + (payload.memberAssignment[topic] || []).sort().join(',')).trim()));
  consumer.on(consumer.events.REBALANCING, () => say('assigned'));
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    autoCommit: false,
    eachBatch: async ({ batch, resolveOffset }) => {
      for (const m of batch.messages) {
        say(`got ${batch.partition} ${m.offset} ${m.key}`);
        resolveOffset(m.offset);
      }
      await consumer.commitOffsets([{ topic, partition: batch.partition, offset: String(BigInt(batch.lastOffset()) + 1n) }]);
      say('committed');
    },
  });
  process.stdin.once('data', async () => {
    await consumer.disconnect();
    say('left');
    process.exit(0);
  });
}

async function work(groupId, mode, commits) {
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const auto = commits === 'auto';
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 500 });
  consumer.on(consumer.events.CRASH, ({ payload }) => { if (!payload.restart) fatal(payload.error); });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    autoCommit: auto,
    eachBatchAutoResolve: false,
    eachBatch: async ({ batch: { partition, messages }, resolveOffset }) => {
      const some = messages.slice(0, 50); // the others are fetched again
      for (const { offset, value } of some) {
        say(`read ${Date.now() * 1000} ${partition} ${offset}`);
        if (String(value) === 'retry') throw new Error('poison record');
        if (String(value) !== 'instant') await sleep(String(value) === 'hang' ? 3600_000 : 10);
        resolveOffset(offset);
      }
      if (auto) return;
      await sleep(300);
      await consumer.commitOffsets([{ topic, partition, offset: String(BigInt(some.at(-1).offset) + 1n) }]);
    },
  });
}

// copy uses one producer and transactional id per partition, because KafkaJS commits offsets without a member id.
// Starting a transaction then fences the partition's previous owner and aborts any transaction that it left open.
async function copy(to, groupId, id, size) {
  const consumer = kafka.consumer({ groupId, sessionTimeout: 15000, heartbeatInterval: 500, rebalanceTimeout: 15000, metadataMaxAge: 5000, maxWaitTimeInMs: 100 });
  const admin = kafka.admin();
  let producers = {};
  consumer.on(consumer.events.GROUP_JOIN, () => {
    Object.values(producers).forEach((p) => p.disconnect());
    producers = {};
  });
  consumer.on(consumer.events.CRASH, ({ payload }) => { if (!payload.restart) fatal(payload.error); });
  await admin.connect();
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    autoCommit: false,
    eachBatchAutoResolve: false,
    eachBatch: async ({ batch: { partition, messages }, resolveOffset, heartbeat, isRunning, isStale }) => {
      if (!producers[partition]) {
        const producer = kafka.producer({ transactionalId: `${id}-${partition}`, idempotent: true, maxInFlightRequests: 1 });
        await producer.connect();
        await (await producer.transaction()).abort();
        producers[partition] = producer;
        const [{ partitions: [{ offset }] }] = await admin.fetchOffsets({ groupId, topics: [topic] })
          .then((topics) => topics.map((t) => ({ partitions: t.partitions.filter((p) => p.partition === partition) })));
        if (BigInt(offset) > BigInt(messages[0].offset)) {
          consumer.seek({ topic, partition, offset });
          return;
        }
      }
      for (let i = 0; i < messages.length && isRunning() && !isStale(); i += Number(size)) {
        const some = messages.slice(i, i + Number(size));
        const last = some[some.length - 1].offset;
        const transaction = await producers[partition].transaction();
        try {
          await transaction.send({ topic: to, messages: some.map(({ key, value }) => ({ key, value })) });
          await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic, partitions: [{ partition, offset: String(BigInt(last) + 1n) }] }] });
          await transaction.commit();
        } catch (e) {
          await transaction.abort().catch(fatal);
          say('aborted ' + e.message);
          return; // unresolved offsets are fetched again
        }
        resolveOffset(last);
        say('copied ' + some.length);
        await heartbeat();
      }
    },
  });
  process.stdin.once('data', async () => {
    await consumer.disconnect();
    say('left');
    process.exit(0);
  });
}

function fatal(e) {
  say('fatal ' + e.message);
  process.exit(1);
}

({ produce, consume, work, copy })[subcommand](...rest).catch((e) => {
  process.stderr.write(e.stack + '\n');
  process.exit(1);
});
