// The subcommand "serve" for NestJS. See e2e/doc.go. Decorators are called as functions, so that no compiler is needed.
//
// With the mode "events", it consumes TOPIC. With "requests", TOPIC must end in ".reply": the application sends itself
// requests, and prints "answered" or "unanswered" for each. It also prints every record of that reply topic.
require('reflect-metadata');
const { setTimeout: sleep } = require('node:timers/promises');
const { Controller, Module } = require('@nestjs/common');
const { NestFactory } = require('@nestjs/core');
const { ClientKafka, Ctx, EventPattern, MessagePattern, Transport } = require('@nestjs/microservices');
const { firstValueFrom, timeout } = require('rxjs');

const [bootstrap, topic, group, mode] = process.argv.slice(3);

function options(groupId) {
  return { client: { brokers: [bootstrap] }, consumer: { groupId }, postfixId: '', subscribe: { fromBeginning: true } };
}

async function work(partition, { offset, value }) {
  console.log('read', Date.now() * 1000, partition, offset);
  if (String(value) === 'backlog') await sleep(50);
}

async function listen(groupId, pattern, handle) {
  class Handler {
    handle(context) {
      return handle(context);
    }
  }
  Ctx()(Handler.prototype, 'handle', 0);
  pattern(Handler.prototype, 'handle', Object.getOwnPropertyDescriptor(Handler.prototype, 'handle'));
  Controller()(Handler);

  class App {}
  Module({ controllers: [Handler] })(App);
  const app = await NestFactory.createMicroservice(App, {
    transport: Transport.KAFKA, options: options(groupId), logger: ['error', 'warn'],
  });
  await app.listen();
}

class PrintingClient extends ClientKafka {
  createResponseCallback() {
    const deliver = super.createResponseCallback();
    return async (payload) => {
      await work(payload.partition, payload.message);
      return deliver(payload);
    };
  }
}

async function sendRequests() {
  const requests = topic.replace(/\.reply$/, '');
  await listen(`${group}-responder`, MessagePattern(requests), () => 'reply');

  const client = new PrintingClient(options(group));
  client.subscribeToResponseOf(requests);
  await client.connect();
  for (;;) {
    const reply = firstValueFrom(client.send(requests, 'request').pipe(timeout(5000)));
    console.log(await reply.then(() => 'answered', () => 'unanswered'));
    await sleep(1000);
  }
}

if (mode === 'requests') {
  sendRequests();
} else {
  listen(group, EventPattern(topic), (context) => work(context.getPartition(), context.getMessage()));
}
