'use strict';
// Tests the npm client ali-ons against a running broker by sending messages and verifying their delivery.

const { Producer, Consumer, Message } = require('ali-ons');

const nameSrv = process.argv[2];
const run = Date.now().toString(36);
// ali-ons cannot create topics, so the caller creates this topic and those passed to `listen`. The caller also
// creates the retry topics, because this client would find automatically created ones only after 30 s.
const topic = process.argv[3];
const silent = { info() {}, debug() {}, warn() {}, error() {} };
const options = { nameSrv: [ nameSrv ], accessKeyId: 'a', accessKeySecret: 's', httpclient: {}, logger: silent };
let passed = 0;
let failed = 0;

async function check(name, body) {
  const start = Date.now();
  try {
    await body();
    passed++;
    console.log(`ok      ${name.padEnd(46)} ${String(Date.now() - start).padStart(5)} ms`);
  } catch (error) {
    failed++;
    console.log(`FAILED  ${name}: ${error.stack}`);
  }
}

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

async function consume(group, tag, expected) {
  const received = new Map();
  const consumer = new Consumer({ ...options, consumerGroup: group + run, consumeFromWhere: 'CONSUME_FROM_FIRST_OFFSET' });
  consumer.on('error', () => {});
  consumer.subscribe(topic, tag, async message => {
    const body = message.body.toString();
    if (message.keys !== `key-${body}`) received.set(`keys of ${body}: ${message.keys}`, 1);
    received.set(body, (received.get(body) || 0) + 1);
  });
  await consumer.ready();
  for (let i = 0; i < 900 && received.size < expected.size; i++) await sleep(100);
  await sleep(500);
  await consumer.close();
  for (const body of expected) if (!received.has(body)) throw new Error(`${received.size} of ${expected.size}; ${body} is missing`);
  for (const body of received.keys()) if (!expected.has(body)) throw new Error(`received the unexpected message ${body}`);
}

// The first retry uses delay level 3 and the second uses level 4, as configured in ci/interop/run.
const retriesMs = [ 1000, 2000 ];

// Consumers start one after another. At each startup, ali-ons queries the consumers of every group in its
// process. If the broker does not know one of those groups yet, the new consumer pulls and never calls its listener.
let lastStart = Promise.resolve();
function listen(...args) {
  const start = lastStart.then(() => startListener(...args));
  lastStart = start.catch(() => {});
  return start;
}

// Starts a consumer that records its deliveries, and fails each attempt for which `fails` returns true.
async function startListener(topic, group, attempts, fails) {
  const order = [];
  const byBody = new Map();
  const consumer = new Consumer({
    ...options, consumerGroup: group, consumeFromWhere: 'CONSUME_FROM_FIRST_OFFSET', maxReconsumeTimes: attempts,
  });
  const errors = new Set();
  consumer.on('error', error => errors.add(error.message));
  // Each subscription has its own startup, after which it waits for this event.
  let readsRetries = false;
  consumer.on('newListener', event => { readsRetries ||= event === `topic_%RETRY%${group}_changed`; });
  consumer.subscribe(topic, '*', async message => {
    const body = message.body.toString();
    if (!byBody.has(body)) byBody.set(body, []);
    byBody.get(body).push({ at: Date.now(), times: message.reconsumeTimes, keys: message.keys, from: message.retryTopic });
    order.push(`${body}/${message.reconsumeTimes}`);
    if (fails(message.reconsumeTimes)) throw new Error('intentional failure');
  });
  await consumer.ready();
  const has = topic => [ ...consumer.processQueueTable.values() ].some(it => it.messageQueue.topic === topic);
  const started = () => order.length && (!fails(0) || readsRetries && has(`%RETRY%${group}`));
  for (let i = 0; i < 900 && !started(); i++) await sleep(100);
  return { order, byBody, errors, close: () => consumer.close() };
}

async function exactly(listener, count) {
  for (let i = 0; i < 900 && listener.order.length < count; i++) await sleep(100);
  await sleep(1500);
  if (listener.order.length !== count) throw new Error(`${listener.order.length} instead of ${count} received: ${listener.order}; errors: ${[ ...listener.errors ]}`);
  for (const [ body, all ] of listener.byBody) {
    for (const one of all) if (one.keys !== `key-${body}`) throw new Error(`the keys of ${body} are ${one.keys}`);
  }
}

function mustBackOff(listener, bodies) {
  for (const body of bodies) {
    const got = listener.byBody.get(body) || [];
    if (got.map(one => one.times).join() !== '0,1,2') throw new Error(`${body}: ${listener.order}`);
    retriesMs.forEach((pause, i) => {
      const waited = got[i + 1].at - got[i].at;
      if (waited < pause) throw new Error(`attempt ${i + 1} of ${body} arrived after ${waited} ms`);
    });
  }
}

async function sendAll(producer, topic, kind, level) {
  const due = new Map();
  for (let i = 0; i < 3; i++) {
    const body = `${kind}-${i}`;
    const message = new Message(topic, 'TagA', body);
    message.keys = [ `key-${body}` ];
    if (level) message.delayTimeLevel = level.number;
    due.set(body, Date.now() + (level ? level.ms : 0));
    const result = await producer.send(message);
    if (result.sendStatus !== 'SEND_OK') throw new Error(`${body}: ${JSON.stringify(result)}`);
  }
  return due;
}

async function byLevel(producer, topic) {
  const due = new Map();
  for (const level of [{ number: 18, ms: 3000 }, { number: 2, ms: 2000 }, { number: 1, ms: 1000 }]) {
    for (const [ body, at ] of await sendAll(producer, topic, `level${level.number}`, level)) due.set(body, at);
  }
  const listener = await listen(topic, topic, 16, () => false);
  await exactly(listener, due.size);
  await listener.close();
  for (const [ body, at ] of due) {
    const early = at - listener.byBody.get(body)[0].at;
    if (early > 0) throw new Error(`${body} arrived ${early} ms early`);
  }
}

async function failsTwice(producer, topic) {
  const bodies = (await sendAll(producer, topic, 'again')).keys();
  const listener = await listen(topic, topic, 16, times => times < 2);
  await exactly(listener, 9);
  await listener.close();
  mustBackOff(listener, bodies);
}

async function alwaysFails(producer, topic) {
  const bodies = [ ...(await sendAll(producer, topic, 'dead')).keys() ];
  const listener = await listen(topic, topic, 2, () => true);
  await exactly(listener, 9);
  await listener.close();
  mustBackOff(listener, bodies);
  const letters = await listen(`%DLQ%${topic}`, `${topic}-reader`, 16, () => false);
  await exactly(letters, 3);
  await letters.close();
  for (const body of bodies) {
    const letter = letters.byBody.get(body);
    if (!letter || letter[0].from !== topic) throw new Error(`the dead letter ${body}: ${JSON.stringify(letter)}`);
  }
}

(async () => {
  const producer = new Producer({ ...options, producerGroup: `producer${run}` });
  producer.on('error', () => {});
  await producer.ready();
  const sent = new Set();
  const tagged = new Set();
  await check('send of 300', async () => {
    for (let i = 0; i < 300; i++) {
      const body = `node-${i}`;
      const message = new Message(topic, i % 2 ? 'TagB' : 'TagA', body);
      message.keys = [ `key-${body}` ];
      const result = await producer.send(message);
      if (result.sendStatus !== 'SEND_OK') throw new Error(`${body}: ${JSON.stringify(result)}`);
      sent.add(body);
      if (i % 2 === 0) tagged.add(body);
    }
  });
  await check('push consumer', () => consume('push', '*', sent));
  await check('push consumer of one tag', () => consume('tagged', 'TagA', tagged));
  // These checks mostly wait, so they run concurrently.
  await Promise.all([
    check('delayed sends by level', () => byLevel(producer, `${topic}-levels`)),
    check('a listener that fails twice', () => failsTwice(producer, `${topic}-again`)),
    check('a listener that always fails: dead letters', () => alwaysFails(producer, `${topic}-dead`)),
  ]);
  console.log(`${passed} passed, ${failed} failed`);
  process.exit(failed ? 1 : 0);
})().catch(error => {
  console.log(`FAILED  ${error.stack}`);
  process.exit(1);
});
