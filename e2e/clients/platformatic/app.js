// The subcommand "serve" for @platformatic/kafka. See e2e/doc.go. Without retries, any error in a fetch ends the process.
const { Consumer } = require('@platformatic/kafka');

const [bootstrap, topic, group] = process.argv.slice(3);

async function serve() {
  const consumer = new Consumer({
    bootstrapBrokers: bootstrap.split(','), groupId: group, clientId: 'platformatic', retries: 0,
  });
  for await (const record of await consumer.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest' })) {
    console.log('read', Date.now() * 1000, record.partition, Number(record.offset));
  }
}

serve().catch(console.error).finally(() => process.exit(1));
