// Creates one team's topics, consumers and failures, with a message in every state.
//
// The visitor's own session makes the changes, because each session caches its lists separately.
import { spawn } from 'node:child_process';
import { cluster, eventually, hotfire } from './cluster.js';
import { connect } from './remoting.js';

const PULL_MESSAGE = 11;
const UPDATE_CONSUMER_OFFSET = 15;
const HEART_BEAT = 34;
const CONSUMER_SEND_MSG_BACK = 36;
const LOCK_BATCH_MQ = 41;
const POP_MESSAGE = 200050;
const ACK_MESSAGE = 200051;
const CHANGE_MESSAGE_INVISIBLETIME = 200053;
const DELAY_LEVELS = { second: '1', hour: '17', deadLetter: '-1' };

/** Text that changes the page title if a page fails to escape it. */
export const MARKUP = '"><script>document.title="broken"</script>';

async function connectToLeader(v, account) {
  const { items } = await v.api('/brokers');
  return connect(items.find((broker) => broker.role === 'leader').address, account);
}

/** Connects a consumer that subscribes to single-letter tags. */
async function join(v, team, { clientID, group, topic, tagsSet }) {
  const call = await connectToLeader(v, team.application);
  const codeSet = tagsSet.map((tag) => tag.charCodeAt(0));
  const subscriptionDataSet = [{ topic, subString: tagsSet.join('||'), tagsSet, codeSet, expressionType: 'TAG', subVersion: 1 }];
  const consumerDataSet = [{ groupName: group, consumeType: 'CONSUME_PASSIVELY', messageModel: 'CLUSTERING', subscriptionDataSet }];
  await call(HEART_BEAT, {}, { clientID, consumerDataSet });
  return call;
}

function commit(call, consumerGroup, topic, offset) {
  return call(UPDATE_CONSUMER_OFFSET, { consumerGroup, topic, queueId: '0', commitOffset: String(offset) });
}

function sendBack(call, group, { offsetId }, delayLevel) {
  const offset = String(parseInt(offsetId.slice(-16), 16));
  return call(CONSUMER_SEND_MSG_BACK, { group, offset, delayLevel, unitMode: 'false' });
}

/** Fails a message in `group`, and returns its record in the retry topic. */
async function retry(v, call, group, sent) {
  await sendBack(call, group, sent, DELAY_LEVELS.second);
  const query = new URLSearchParams({ topic: `%RETRY%${group}`, key: sent.id });
  // The search also finds the retry while it is still scheduled.
  const isQueued = ({ topic }) => topic === query.get('topic');
  return eventually('the retry', async () => (await v.tryApi(`/messages?${query}`)).items?.find(isQueued));
}

/** Creates a POP group with one message in each delivery state, and one acknowledged message. */
export async function seedPopGroup(v, team) {
  const topic = `${team.prefix}jobs`;
  const group = `${team.prefix}runners`;
  await v.api('/topic/create', { name: topic, queues: 1 });
  await v.api('/group/create', { name: group });
  for (const body of ['held', 'failed', 'done', 'new']) await v.api('/topic/send', { topic, body: `job-${body}` });
  const call = await connectToLeader(v, team.application);
  const queue = { consumerGroup: group, topic, queueId: '0', invisibleTime: '600000' };
  const pop = async (offset, clientId) => {
    const { popTime } = await call(POP_MESSAGE, { ...queue, clientId, maxMsgNums: '1', pollTime: '5000', bornTime: '0', initMode: '0' });
    return { ...queue, offset, extraInfo: `0 ${popTime} 0 0` };
  };
  await pop('0', 'worker-1@4711@0@1a2b3c4d5e');
  await call(CHANGE_MESSAGE_INVISIBLETIME, await pop('1', `worker-2@${MARKUP}`));
  await call(ACK_MESSAGE, await pop('2', 'worker-1@4711@0@1a2b3c4d5e'));
  return { topic, group };
}

/** Creates a push group with one message in each status. Another team's group has a dead letter of the same topic. */
export async function seedPushGroup(v, team) {
  const topic = `${team.prefix}mails`;
  const group = `${team.prefix}mailer`;
  await v.api('/topic/create', { name: topic, queues: 1 });
  await v.api('/group/create', { name: group });
  const sent = {};
  for (const status of ['consumed', 'retried', 'retrying', 'filtered', 'pending']) {
    sent[status] = await v.api('/topic/send', { topic, body: `mail-${status}`, tag: status === 'filtered' ? 'B' : 'A' });
  }
  const call = await join(v, team, { clientID: '10.0.0.6@4710', group, topic, tagsSet: ['A'] });
  await retry(v, call, group, sent.retried);
  await commit(call, group, `%RETRY%${group}`, 1);
  await sendBack(call, group, sent.retrying, DELAY_LEVELS.hour);
  await commit(call, group, topic, 4);

  const otherTeam = cluster.teams.find((other) => other !== team);
  const otherGroup = otherTeam.groups.concurrent;
  await hotfire(['account', 'update', otherTeam.application.accessKey, '--allow', `Topic:${topic}=Sub`]);
  const otherCall = await connectToLeader(v, otherTeam.application);
  await sendBack(otherCall, otherGroup, sent.pending, DELAY_LEVELS.deadLetter);
  await commit(otherCall, otherGroup, topic, 5);
  return { topic, group, otherGroup };
}

/** Creates a group whose ordered queue is blocked by a message, and whose two consumers have different filters. */
export async function seedStuckGroup(v, team) {
  const topic = `${team.prefix}transfers`;
  const group = `${team.prefix}settlement`;
  const owner = `10.0.0.8@${MARKUP}`;
  await v.api('/topic/create', { name: topic, queues: 1 });
  await v.api('/group/create', { name: group });
  for (const body of ['malformed', 'valid']) await v.api('/topic/send', { topic, body: `payment-${body}`, tag: 'A' });
  const call = await join(v, team, { clientID: owner, group, topic, tagsSet: ['A'] });
  const mqSet = [{ topic, brokerName: cluster.brokerName, queueId: 0 }];
  await call(LOCK_BATCH_MQ, {}, { consumerGroup: group, clientId: owner, mqSet });
  await commit(call, group, topic, 0);
  const queue = { consumerGroup: group, topic, queueId: '0', commitOffset: '0' };
  await call(PULL_MESSAGE, { ...queue, queueOffset: '0', maxMsgNums: '2', sysFlag: '4', suspendTimeoutMillis: '0', subscription: 'A', subVersion: '1' });
  await join(v, team, { clientID: '10.0.0.9@4712', group, topic, tagsSet: ['A', 'B'] });
  await eventually('the stuck group', async () => {
    const { alerts } = await v.api('/overview');
    return alerts.some(({ finding }) => finding?.name === group && finding.kind === 'queue-blocked-by-message');
  });
  return { group, owner };
}

/** Sends a delayed message and three half messages. */
async function seedPending(v, { prefix, topics }) {
  const keys = 'k'.repeat(300);
  const half = (body, group) => v.api('/topic/send', {
    topic: topics.transactional, body, keys, properties: { TRAN_MSG: true, PGROUP: prefix + group },
  });
  return {
    delayed: await v.api('/topic/send', { topic: topics.delayed, body: 'reminder', delay: '1h', keys, tag: keys }),
    toCommit: await half('to commit', 'offline'),
    toRollBack: await half('to roll back', 'offline'),
    abandoned: await half('to resume', 'silent'),
  };
}

export async function seed(v, team) {
  const topic = team.topics.plain;
  const [live, idle, producer] = ['billing', 'shipping', 'checkout'].map((name) => team.prefix + name);
  const asApplication = ['--context', team.application.context];
  for (const name of [live, idle]) await v.api('/group/create', { name });
  const input = Array.from({ length: 70 }, (_, index) => `order ${index + 1} ${MARKUP}\n`).join('');
  await hotfire([...asApplication, 'produce', '--topic', topic, '--key', MARKUP, '--tag', 'created'], input);
  const consume = [...asApplication, 'consume', '--topic', topic, '--group', live, '--from', 'first'];
  const consumer = spawn(process.env.HOTFIRE, consume, { stdio: ['ignore', 'ignore', 'inherit'] });

  const send = (fields) => v.api('/topic/send', { topic, ...fields });
  const body = { order: 1042, customer: { name: '张三', vip: true }, items: [{ sku: 'A-17', quantity: 2 }], note: MARKUP };
  const failing = await send({ body: JSON.stringify(body), tag: 'paid', keys: 'order-1042', properties: { region: 'eu', total: 120 } });
  const pending = await seedPending(v, team);

  const call = await connectToLeader(v, team.application);
  // The silent producer ignores transaction checks, so the broker stops checking its transaction.
  const producerDataSet = [{ groupName: producer }, { groupName: `${team.prefix}silent` }];
  const heartbeat = () => call(HEART_BEAT, {}, { clientID: `10.0.0.7@${MARKUP}`, producerDataSet });
  await heartbeat();
  const heartbeats = setInterval(heartbeat, 20000);
  await commit(call, idle, topic, 1);
  const records = [
    ['SubBefore', Date.now(), 'region', idle, 'r1', failing.id, 0, 'order-1042', '10.0.0.9'],
    ['SubAfter', 'r1', failing.id, 12, false, 'order-1042', 4],
  ];
  const trace = records.map((fields) => `${fields.join('\x01')}\x02`).join('');
  await hotfire(['produce', '--topic', 'RMQ_SYS_TRACE_TOPIC', '--key', failing.id], trace);
  await sendBack(call, idle, await retry(v, call, idle, failing), DELAY_LEVELS.deadLetter);

  await eventually('the consumer', async () => {
    const group = await v.api(`/group?name=${live}`);
    return group.lag === 0 && group.queues.some((queue) => queue.owners.length > 0);
  });
  await eventually('the check limit', async () => (await v.api('/transactions')).items.length === 2);
  await eventually('the alerts', async () => {
    const alerts = JSON.stringify((await v.api('/overview')).alerts);
    return [`/group?name=${idle}`, `/dead-letters?group=${idle}`].every((text) => alerts.includes(text));
  });
  const stop = () => {
    consumer.kill();
    clearInterval(heartbeats);
  };
  return { team, topic, live, idle, producer, failing, pending, send, stop };
}
