// Creates the topics, messages, consumers and failures that one tour examines.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const { BROKER, CONSOLE, HOTFIRE } = process.env;
const PULL_MESSAGE = 11;
const UPDATE_CONSUMER_OFFSET = 15;
const HEART_BEAT = 34;
const CONSUMER_SEND_MSG_BACK = 36;
const LOCK_BATCH_MQ = 41;
const POP_MESSAGE = 200050;
const ACK_MESSAGE = 200051;
const CHANGE_MESSAGE_INVISIBLETIME = 200053;

/** Text that changes the page title if a page fails to escape it. */
export const MARKUP = '"><script>document.title="broken"</script>';

/** Calls the JSON API. Sends a POST request if `body` is given. */
export async function api(path, body) {
  const post = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch(`${CONSOLE}/api/v1${path}`, body && post);
  const result = await response.json();
  assert.ok(response.ok, `${path}: ${JSON.stringify(result)}`);
  return result;
}

/** Repeats `attempt` until it returns a truthy value, and returns that value. */
export async function eventually(what, attempt) {
  for (let count = 0; count < 300; count += 1) {
    const result = await attempt();
    if (result) return result;
    await sleep(200);
  }
  throw new Error(`timed out waiting for ${what}`);
}

function encode(code, flag, extFields, body = '') {
  const header = Buffer.from(JSON.stringify({ code, extFields, flag, language: 'JAVA', version: 409, opaque: 1 }));
  const lengths = Buffer.alloc(8);
  lengths.writeUInt32BE(4 + header.length + Buffer.byteLength(body));
  lengths.writeUInt32BE(header.length, 4);
  return Buffer.concat([lengths, header, Buffer.from(body)]);
}

function open() {
  const [host, port] = BROKER.split(':');
  return net.connect(Number(port), host);
}

/** Connects to the broker, and returns a function that sends a one-way request. */
async function connect() {
  const socket = open().resume().unref();
  await once(socket, 'connect');
  return (code, extFields, body) => socket.write(encode(code, 2, extFields, body));
}

/** Sends a request that must succeed, and returns the fields of its response. */
async function call(code, extFields) {
  const socket = open();
  socket.write(encode(code, 0, extFields));
  let bytes = Buffer.alloc(0);
  for await (const chunk of socket) {
    bytes = Buffer.concat([bytes, chunk]);
    if (bytes.length >= 4 && bytes.length >= 4 + bytes.readUInt32BE()) break;
  }
  const header = JSON.parse(bytes.subarray(8, 8 + bytes.readUInt32BE(4)));
  assert.equal(header.code, 0, header.remark);
  return header.extFields;
}

/** Creates a POP group with one message in each delivery state, and one acknowledged message. */
export async function seedPopGroup(tour) {
  const [topic, group] = [`jobs-${tour}`, `workers-${tour}`];
  await api('/topic/create', { name: topic, queues: 1 });
  for (const body of ['held', 'failed', 'done', 'new']) await api('/topic/send', { topic, body: `job-${body}` });
  const queue = { consumerGroup: group, topic, queueId: '0', invisibleTime: '600000' };
  const pop = async (offset, clientId) => {
    const { popTime } = await call(POP_MESSAGE, { ...queue, clientId, maxMsgNums: '1', pollTime: '5000', bornTime: '0', initMode: '0' });
    return { ...queue, offset, extraInfo: `0 ${popTime} 0 0` };
  };
  await pop('0', 'worker-1@4711@0@1a2b3c4d5e');
  await call(CHANGE_MESSAGE_INVISIBLETIME, await pop('1', `worker-2@${MARKUP}`));
  await call(ACK_MESSAGE, await pop('2', 'worker-1@4711@0@1a2b3c4d5e'));
  await eventually('the POP group', async () => (await api(`/groups?q=${group}`)).total === 1);
  return { topic, group };
}

/** Creates a group whose ordered queue is blocked by a message, and whose two consumers have different filters. */
export async function seedStuckGroup(tour) {
  const topic = `payments-${tour}`;
  const group = `settlement-${tour}`;
  const owner = `10.0.0.8@${MARKUP}`;
  await api('/topic/create', { name: topic, queues: 1 });
  await api('/group/create', { name: group });
  for (const body of ['malformed', 'valid']) await api('/topic/send', { topic, body: `payment-${body}`, tag: 'A' });
  const join = async (clientID, tagsSet) => {
    const request = await connect();
    const codeSet = tagsSet.map((tag) => tag.charCodeAt(0));
    const subscriptionDataSet = [{ topic, subString: tagsSet.join('||'), tagsSet, codeSet, expressionType: 'TAG', subVersion: 1 }];
    const consumerDataSet = [{ groupName: group, consumeType: 'CONSUME_PASSIVELY', messageModel: 'CLUSTERING', subscriptionDataSet }];
    request(HEART_BEAT, {}, JSON.stringify({ clientID, consumerDataSet }));
    return request;
  };
  const request = await join(owner, ['A']);
  const mqSet = [{ topic, brokerName: 'broker-a', queueId: 0 }];
  request(LOCK_BATCH_MQ, {}, JSON.stringify({ consumerGroup: group, clientId: owner, mqSet }));
  const queue = { consumerGroup: group, topic, queueId: '0', commitOffset: '0' };
  await call(UPDATE_CONSUMER_OFFSET, queue);
  await call(PULL_MESSAGE, { ...queue, queueOffset: '0', maxMsgNums: '2', sysFlag: '4', suspendTimeoutMillis: '0', subscription: 'A', subVersion: '1' });
  await join('10.0.0.9@4712', ['A', 'B']);
  await eventually('the stuck group', async () => {
    const { alerts } = await api('/overview');
    return alerts.some(({ finding }) => finding?.name === group && finding.kind === 'queue-blocked-by-message');
  });
  return { group, owner };
}

/** Fails a message twice in `group`, so that it is retried and then becomes a dead letter. */
async function failTwice(request, group, sent) {
  let { offsetId } = sent;
  for (const [delayLevel, topic] of [['1', `%RETRY%${group}`], ['-1', `%DLQ%${group}`]]) {
    const offset = String(parseInt(offsetId.slice(-16), 16));
    request(CONSUMER_SEND_MSG_BACK, { group, offset, delayLevel, unitMode: 'false' });
    const url = `${CONSOLE}/api/v1/messages?${new URLSearchParams({ topic, key: sent.id })}`;
    ({ offsetId } = await eventually(topic, async () => (await (await fetch(url)).json()).items?.[0]));
  }
}

export async function seed(tour) {
  const [topic, live, idle, producer] = ['orders', 'billing', 'shipping', 'checkout'].map((name) => `${name}-${tour}`);
  await api('/topic/create', { name: topic, queues: 4 });
  const input = Array.from({ length: 70 }, (_, index) => `order ${index + 1} ${MARKUP}\n`).join('');
  const produced = spawnSync(HOTFIRE, ['produce', '--topic', topic, '--key', MARKUP, '--tag', 'created'], { input });
  assert.equal(produced.status, 0, String(produced.stderr));
  const consumer = spawn(HOTFIRE, ['consume', '--topic', topic, '--group', live, '--from', 'first'], { stdio: 'ignore' });
  process.on('exit', () => consumer.kill());

  const send = (fields) => api('/topic/send', { topic, ...fields });
  const body = { order: 1042, customer: { name: '张三', vip: true }, items: [{ sku: 'A-17', quantity: 2 }], note: MARKUP };
  const failing = await send({ body: JSON.stringify(body), tag: 'paid', keys: 'order-1042', properties: { region: 'eu', total: 120 } });
  const longKey = 'k'.repeat(300);
  await send({ body: 'reminder', delay: '1h', keys: longKey, tag: longKey });
  for (const [text, group] of [['to commit', 'offline'], ['to roll back', 'offline'], ['to resume', 'silent']]) {
    await send({ body: text, keys: longKey, properties: { TRAN_MSG: true, PGROUP: `${group}-${tour}` } });
  }

  const request = await connect();
  // The silent producer ignores transaction checks, so the broker stops checking its transaction.
  const producerDataSet = [{ groupName: producer }, { groupName: `silent-${tour}` }];
  const heartbeat = () => request(HEART_BEAT, {}, JSON.stringify({ clientID: `10.0.0.7@${MARKUP}`, producerDataSet }));
  heartbeat();
  setInterval(heartbeat, 20000);
  await api('/group/create', { name: idle });
  request(UPDATE_CONSUMER_OFFSET, { consumerGroup: idle, topic, queueId: '0', commitOffset: '1' });
  const records = [
    ['SubBefore', Date.now(), 'region', idle, 'r1', failing.id, 0, 'order-1042', '10.0.0.9'],
    ['SubAfter', 'r1', failing.id, 12, false, 'order-1042', 4],
  ];
  const trace = records.map((fields) => `${fields.join('\x01')}\x02`).join('');
  await api('/topic/send', { topic: 'RMQ_SYS_TRACE_TOPIC', body: trace, keys: failing.id });
  await failTwice(request, idle, failing);

  await eventually('the consumer', async () => {
    const group = await (await fetch(`${CONSOLE}/api/v1/group?name=${live}`)).json();
    return group.lag === 0 && group.queues.some((queue) => queue.owners.length > 0);
  });
  await eventually('the alerts', async () => {
    const alerts = JSON.stringify((await api('/overview')).alerts);
    return [`/group?name=${idle}`, `/dead-letters?group=${idle}`, 'abandoned'].every((text) => alerts.includes(text));
  });
  return { tour, topic, live, idle, producer, failing, send, stop: () => consumer.kill() };
}
