// The steps that the operator and a team lead both perform. The visitor reaches every page by clicking.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { cluster, eventually } from './cluster.js';
import { MARKUP, seed, seedPopGroup, seedPushGroup, seedStuckGroup } from './seed.js';
import { DONE, FAILED, ROWS, SUBMIT } from './visitor.js';

async function overview(v, { idle, utcOffset, isOperator }) {
  await v.navigate('/');
  await v.sees('h1', 'Overview', '概览');
  await v.sees('.alerts', `${idle} has no connected consumer`, `${idle} 没有在线消费者`);
  await v.sees('.alerts', `${idle} has 1 message in its dead-letter queue`, `${idle} 的死信队列中有 1 条消息`);
  await v.check('overview');
  await v.click('.segments a[href*="6h"]');
  await v.sees('.segments [aria-current]', '6 h', '6 小时');
  await v.click('#language');
  await v.sees('h1', '概览', 'Overview');
  await v.click('#language');

  await v.navigate('/brokers');
  await v.check('brokers');
  await v.click('a[href^="/broker?"]');
  await v.sees('dd time', utcOffset);
  await v.sees('main', 'Backup and tiered storage', '备份与分层存储');
  assert.equal(await v.count('#transfer'), isOperator ? 1 : 0);
  // A lead sees the statistics, but not the configuration.
  await v.page.click('details summary');
  await v.page.fill('details[open] [data-filter]', isOperator ? 'brokerRole' : 'bootTimestamp');
  assert.equal(await v.count('details[open] tr:visible'), 1);
  await v.check('broker');
  await v.click('#zone');
  await v.sees('dd time', 'Z');
  await v.click('#zone');
}

async function topics(v, { team, topic }) {
  const name = `${team.prefix}new`;
  await v.navigate('/topics');
  await v.click('a[href="/topic/create"]');
  await v.fill({ name: topic, queues: '3' });
  assert.equal(await v.follow(SUBMIT), 409);
  await v.sees(FAILED, 'already exists', '已存在');
  await v.check('topic-create');
  await v.fill({ name });
  await v.click(SUBMIT);
  assert.equal(await v.count('a[href*="queue="]'), 3, 'the form keeps its values after an error');

  await v.click('a[href^="/topic/send"]');
  await v.fill({ body: `hello ${MARKUP}`, tag: 'greeting', keys: 'k1 k2', properties: 'colour=\u202eblue' });
  await v.check('topic-send');
  await v.click(SUBMIT);
  await v.sees('pre.body', `hello ${MARKUP}`);
  await v.sees('.pairs', '[U+202E]blue');
  await v.click('dd a[href^="/topic?"]');
  await v.click('a[href^="/topic/update"]');
  await v.fill({ queues: '5' });
  await v.page.selectOption('[name=permission]', 'r');
  await v.check('topic-update');
  await v.click(SUBMIT);
  await v.sees('main', 'Read only', '只读');
  assert.equal(await v.count('a[href*="queue="]'), 5);

  await v.navigate('/topics');
  await v.fill({ q: team.prefix });
  await v.click('.toolbar button');
  await v.click('th a[href*="sort=-messages"]');
  await v.sees(`${ROWS}:first-child`, topic);
  await v.check('topics');
  await v.click(`a[href="/topic?name=${name}"]`);
  await v.click('a[href^="/topic/purge"]');
  await v.fill({ confirm: name });
  await v.check('topic-purge');
  await v.click('button.danger');
  await v.sees('.tiles', '0 B');
  await v.click('a[href^="/topic/delete"]');
  await v.fill({ confirm: 'something-else' });
  assert.equal(await v.follow('button.danger'), 400);
  await v.check('topic-delete');
  await v.fill({ confirm: name });
  await v.click('button.danger');
  assert.equal(await v.count(`a[href="/topic?name=${name}"]`), 0);
  await v.click(`a[href="/topic?name=${topic}"]`);
  await v.sees('.tiles', 'KiB');
  assert.equal(await v.count('.chart'), 2);
  await v.check('topic');
}

async function download(v, selector) {
  const [file] = await Promise.all([v.page.waitForEvent('download'), v.page.click(selector)]);
  return JSON.parse(await readFile(await file.path(), 'utf8'));
}

async function lookup(v, { team }) {
  const key = `${team.prefix}o-7`;
  const [plain, later] = ['lookup', 'lookup-later'].map((name) => team.prefix + name);
  for (const name of [plain, later]) await v.api('/topic/create', { name, queues: 1 });
  await v.navigate('/');
  await v.lookUp(key);
  await v.sees('main', 'No messages found', '未找到消息');
  await v.check('lookup-nothing');

  await v.api('/topic/send', { topic: later, keys: key, body: 'order reminder', delay: '2h' });
  await v.api('/topic/send', { topic: plain, keys: `${key} ${key}-paid`, body: 'order paid' });
  await eventually('the index', async () => (await v.api(`/messages?key=${key}`)).items.length === 2);
  await v.navigate('/groups');
  await v.lookUp(`${key}-paid`);
  await v.sees('pre.body', 'order paid');
  await v.lookUp(key);
  await v.sees(`${ROWS}:has-text("${later}") .badge`, 'Delayed message', '延时消息');
  await v.check('lookup-key');
  await v.click(`${ROWS}:has-text("order reminder") a`);
  await v.sees('.state', 'delayed until', '延时至');
  await v.openDialog();
  await v.click('.dialog button.danger');
}

async function messages(v, { topic, idle, failing, send, isOperator }) {
  await v.navigate('/messages');
  await v.fill({ id: failing.id });
  await v.click(SUBMIT);
  await v.sees('pre.json', '1042');
  await v.navigate('/messages');
  await v.check('messages-start');
  await v.fill({ topic: topic.slice(0, -1) });
  await v.page.waitForFunction(() => document.getElementById('topics').children.length === 1);
  assert.equal(await v.follow(SUBMIT), 404);
  await v.check('mistyped-topic');
  await v.click(`.chips a[href="/messages?topic=${topic}"]`);
  assert.equal(await v.count(ROWS), 50);
  await v.click('a[rel=next]');
  assert.equal(await v.count(ROWS), 21);
  await v.check('messages');
  await v.click('a[rel=prev]');
  assert.equal(await v.count(ROWS), 50);

  await v.fill({ body: 'ORDER 7', tag: 'created || other', from: '1h' });
  await v.click(SUBMIT);
  assert.equal(await v.count(ROWS), 2);
  assert.equal((await download(v, 'a[download]')).items[0].body.includes(MARKUP), true);
  await v.page.click('form summary');
  await v.fill({ body: '', tag: '', property: 'region=eu', sql: 'total > 100' });
  await v.click(SUBMIT);
  assert.equal(await v.count(ROWS), 1);
  await v.check('messages-search');

  await v.click(`${ROWS} a`);
  await v.sees('pre.json', '  "order": 1042');
  await v.sees('.statuses', 'Dead letter', '已成死信');
  await v.sees('.statuses', 'Consumed', '已消费');
  // One step is a client trace, and a lead cannot read the shared trace topic.
  assert.equal(await v.count(`.timeline a[href="/group?name=${idle}"]`), isOperator ? 4 : 3);
  assert.equal((await download(v, 'a[href^="/message/body"]')).customer.name, '张三');
  assert.equal((await download(v, 'a[download]')).message.id, failing.id);
  await v.check('message');

  await v.click('a.parent');
  await v.click('a[href^="/messages/tail"]');
  await send({ body: 'just arrived' });
  await v.page.waitForSelector(`${ROWS}:first-child:has-text("just arrived")`);
  await v.page.check('#pause');
  assert.equal(await v.count(ROWS), 51);
  await v.check('tail');
}

async function groups(v, { team, topic, live, idle }) {
  await v.navigate('/groups');
  await v.click('th a[href*="sort=name"]');
  await v.check('groups');
  await v.click(`a[href="/group?name=${live}"]`);
  assert.ok(await v.count('.owner') >= 2, 'each queue shows its owner');
  await v.check('group');

  await v.click('a.parent');
  await v.click(`a[href="/group?name=${idle}"]`);
  await v.click(`a[href="/group/reset?group=${idle}&topic=${topic}"]`);
  await v.click('a[href$="to=last"]');
  await v.check('reset');
  await v.click('button.danger');
  await v.sees(DONE, 'Offsets reset', '位点已重置');
  assert.equal((await v.api(`/group?name=${idle}`)).lag, 0);

  const name = `${team.prefix}new`;
  await v.click('a.parent');
  await v.click('a[href="/group/create"]');
  await v.fill({ name, maxRetries: '3', retryPolicy: '1s,5m', popTopics: topic });
  await v.page.selectOption('[name=onMismatch]', 'wait');
  await v.check('group-create');
  await v.click(SUBMIT);
  await v.click('a[href^="/group/update"]');
  await v.page.uncheck('[name=consumeEnabled][type=checkbox]');
  await v.check('group-update');
  await v.click(SUBMIT);
  const { brokers: [settings], popTopics } = await v.api(`/group?name=${name}`);
  assert.deepEqual([settings.maxRetries, settings.consumeEnabled, settings.retryPolicy, popTopics], [3, false, '1s,5m', [topic]]);
  assert.equal(settings.onMismatch, 'wait');
  await v.click('a[href^="/group/delete"]');
  await v.fill({ confirm: name });
  await v.check('group-delete');
  await v.click('button.danger');
  assert.equal(await v.count(`a[href="/group?name=${name}"]`), 0);
}

async function producers(v, { producer }) {
  const [response] = await Promise.all([v.page.waitForNavigation(), v.page.keyboard.type('gp')]);
  await v.checkLoad(response);
  await v.sees(ROWS, producer);
  await v.check('producers');
}

async function popGroup(v, { team }) {
  const { topic, group } = await seedPopGroup(v, team);
  await v.navigate('/groups');
  await v.click(`a[href="/group?name=${group}"]`);
  assert.deepEqual(await v.page.locator('.pop-topic .number').allInnerTexts(), ['1', '1', '1']);
  assert.deepEqual(await v.page.locator('.pop-consumer .number').allInnerTexts(), ['1', '0', '0', '1']);
  await v.check('pop-group');

  await v.navigate('/messages');
  await v.fill({ topic });
  await v.click(SUBMIT);
  for (const [body, status, step] of [
    ['held', ['In flight', '处理中'], ['worker-1@']],
    ['failed', ['Retrying', '重试中'], ['Returned for a retry', '已退回重试']],
    ['done', ['Consumed', '已消费'], ['Acknowledged', '已确认']],
  ]) {
    await v.click(`${ROWS}:has-text("job-${body}") a`);
    await v.sees('.statuses', ...status);
    await v.sees('.timeline', ...step);
    await v.check(`popped-${body}`);
    await v.click('a.parent');
  }
}

async function pushGroup(v, { team, isOperator }) {
  const { topic, group, otherGroup } = await seedPushGroup(v, team);
  const own = `.statuses li:has(.name:text-is("${group}"))`;
  const other = `.statuses li:has(.name:text-is("${otherGroup}"))`;
  await v.navigate('/messages');
  await v.fill({ topic });
  await v.click(SUBMIT);
  for (const [body, ...status] of [
    ['pending', 'Pending', '待消费'],
    ['filtered', 'Filtered out', '被过滤'],
    ['retrying', 'Retrying', '重试中'],
    ['retried', 'Consumed on retry', '重试后已消费'],
  ]) {
    await v.click(`${ROWS}:has-text("mail-${body}") a`);
    await v.sees(`${own} .badge`, ...status);
    if (body === 'retrying') assert.equal(await v.count(`${own} time`), 1, 'the next retry has a time');
    await v.check(`message-${body}`);
    await v.click('a.parent');
  }
  await v.click(`${ROWS}:has-text("mail-consumed") a`);
  await v.sees(`${other} .badge`, ...(isOperator ? ['Consumed', '已消费'] : ['Unknown', '未知']));
  await v.check('message-consumed');
  await v.openDialog(`${own} [popovertarget]`);
  await v.check('message-redeliver');
  await v.click(`${own} .dialog .primary`);
  await v.sees(DONE, `queued for ${group} only`, `只有 ${group} 会收到`);
  await v.sees(own, 'Queued for redelivery', '等待重新投递');
  await v.check('message-redelivered');
}

async function stuckGroup(v, { team }) {
  const { group, owner } = await seedStuckGroup(v, team);
  const blocked = '.finding[data-kind=queue-blocked-by-message]';
  await v.navigate('/');
  await v.sees('.alerts', `blocks an ordered queue of group ${group}`, `${group} 的顺序队列被一条消息阻塞`);
  await v.check('stuck-overview');
  await v.click(`.alerts a[href="/group?name=${group}"]`);
  await v.sees(blocked, 'broker-a:0');
  await v.sees(blocked, owner);
  await v.sees('.finding', `subscriptions of group ${group} differ`, '请完成或回滚发布');
  assert.equal(await v.count('.active-filter'), 2);
  await v.check('stuck-group');
  await v.click(`${blocked} a[href^="/message?"]`);
  await v.sees('pre.body', 'payment-malformed');
  const message = v.page.url();
  await v.page.goBack();
  await v.click(`${blocked} a[href^="/group/skip?"]`);
  await v.sees('.form', 'skips 1 message', '将跳过 1 条消息');
  await v.check('skip-message');
  await v.click('.form button.danger');
  await v.sees(DONE, 'Skipped offset', '已跳过');
  await v.page.goto(message);
  await v.sees('.statuses', 'Skipped by an offset reset', '因位点重置被跳过');
  await v.check('skipped-message');
}

async function deadLetters(v, { idle }) {
  await v.navigate('/dead-letters');
  await v.check('dead-letter-groups');
  await v.click(`a[href="/dead-letters?group=${idle}"]`);
  await v.openDialog('[popovertarget=retry-all]');
  await v.check('dead-letters-retry-all');
  await v.page.keyboard.press('Escape');
  await v.page.check('[data-all]');
  await v.click(SUBMIT);
  await v.sees(DONE, 'Messages retried: 1', '已重试 1 条消息');
  await v.check('dead-letters');
  await v.page.check('[name=id]');
  await v.openDialog('[popovertarget=resend]');
  await v.click('#resend button.danger');
  await v.sees(DONE, 'Messages resent: 1', '已重发 1 条消息');
  await v.page.check('[name=id]');
  await v.openDialog('[popovertarget=delete]');
  await v.check('dead-letters-delete');
  await v.click('#delete button.danger');
  await v.sees('.empty', 'no dead letters', '没有死信');
  await v.navigate('/');
  assert.equal(await v.count(`.alerts a[href="/dead-letters?group=${idle}"]`), 0);
}

async function delayed(v, { pending }) {
  await v.navigate('/delayed');
  await v.check('delayed');
  await v.click(`a[href$="id=${pending.delayed.id}"]`);
  await v.sees('pre.body', 'reminder');
  assert.equal((await download(v, 'a[download]')).state, 'delayed');
  await v.check('message-delayed');
  await v.openDialog();
  await v.check('delayed-dialog');
  await v.click('.dialog button.danger');
  await v.sees(DONE, 'Cancelled', '已取消');
  assert.equal(await v.count(`a[href$="id=${pending.delayed.id}"]`), 0);
  await v.lookUp(pending.delayed.id);
  await v.sees('.state', 'was cancelled', '已被取消');
  await v.check('message-cancelled');
}

async function transactions(v, { team, pending, isOperator }) {
  await v.navigate('/transactions');
  await v.check('transactions');
  await v.click(`a[href$="id=${pending.toCommit.id}"]`);
  await v.sees('pre.body', 'to commit');
  await v.check('message-uncommitted');
  await v.openDialog();
  await v.click('[value=commit]');
  await v.sees(DONE, 'committed', '已提交');
  await v.openDialog();
  await v.check('transaction-dialog');
  await v.click('[value=rollback]');
  await v.sees(DONE, 'rolled back', '已回滚');
  const delivered = await v.api(`/messages?topic=${team.topics.transactional}`);
  assert.deepEqual(delivered.items.map((message) => message.preview), ['to commit']);

  for (const [state, message, selector, ...text] of [
    ['committed', pending.toCommit, '.timeline', 'Committed', '已提交'],
    ['rolled-back', pending.toRollBack, '.state', 'was rolled back', '已回滚'],
    ['abandoned', pending.abandoned, '.state', 'stopped checking', '已停止回查'],
  ]) {
    await v.lookUp(message.id);
    await v.sees(selector, ...text);
    await v.check(`message-${state}`);
  }
  assert.equal(await v.count('.state button'), isOperator ? 1 : 0);
}

async function resumeChecks(v, { team }) {
  await v.navigate('/');
  await v.click('.alerts a[href*="TRANS_CHECK_MAX_TIME_TOPIC"]');
  await v.click(`${ROWS} a`);
  await v.sees('.pairs', `${team.prefix}silent`);
  await v.click('.state button');
  await v.sees(DONE, 'resumed', '已恢复');
  await eventually('the check limit', async () => (await v.api('/transactions')).total === 0);
}

/** Logs in as `account`, and works with the topics, groups and messages of `team`. */
export async function teamSteps(v, account, team, utcOffset) {
  const isOperator = account === cluster.operator;
  await v.visit(cluster.nodes[0].console);
  assert.equal(await v.count('#plaintext'), 0);
  await v.check('login');
  await v.logIn(account);
  await v.check('overview-at-login');
  const data = { ...await seed(v, team), utcOffset, isOperator };
  const steps = [overview, topics, messages, groups, popGroup, pushGroup, stuckGroup, deadLetters, delayed, transactions, lookup];
  if (isOperator) steps.push(producers, resumeChecks);
  try {
    for (const step of steps) await step(v, data);
  } finally {
    data.stop();
  }
}
