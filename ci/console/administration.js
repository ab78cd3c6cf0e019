// The pages that need permissions on the cluster, as the operator and as a team lead.
import assert from 'node:assert/strict';
import { cluster } from './cluster.js';
import { FAILED, ROWS, SUBMIT } from './visitor.js';

async function quotas(v) {
  const name = 'batch-jobs';
  const row = `${ROWS}:has-text("${name}")`;
  await v.navigate('/quotas');
  await v.click('a[href="/quota/set"]');
  await v.fill({ name, sendMessages: '250' });
  await v.check('quota-set');
  await v.click(SUBMIT);
  await v.sees(row, '250');
  await v.check('quotas');
  await v.openDialog(`${row} [popovertarget]`);
  await v.check('quota-delete');
  await v.click(`${row} .danger`);
  assert.equal(await v.count(row), 0);
}

async function accounts(v) {
  const name = 'legacy-app';
  await v.navigate('/accounts');
  await v.click('a[href="/account/create"]');
  await v.fill({ name, secret: 'app-secret', topics: 'orders*=PUB\nsecrets=DENY', groups: 'billing=SUB' });
  await v.check('account-create');
  await v.click(SUBMIT);
  await v.click(`a[href="/account/update?name=${name}"]`);
  await v.fill({ topics: 'orders*=PUB|SUB' });
  await v.check('account-update');
  assert.equal(await v.follow(SUBMIT), 409);
  await v.sees('.notice.bad', 'the denial Topic:secrets=DENY', '拒绝规则 Topic:secrets=DENY');
  await v.page.check('[type=checkbox][name=confirmLoss]');
  await v.click(SUBMIT);
  await v.sees(`tr:has-text("${name}")`, 'orders*=PUB|SUB');
  assert.equal(await v.count('tr:has-text("secrets")'), 0);
  await v.check('accounts');
  await v.click(`a[href="/account/explain?name=${name}"]`);
  await v.fill({ resource: 'Topic:orders-new' });
  await v.click('[action="/account/explain"] button');
  await v.sees('tr:has(code:text-is("Pub"))', 'Topic:orders*=PUB|SUB');
  await v.check('account-explain');

  await v.click('[action="/logout"] button');
  await v.fill({ account: name, secret: 'wrong-secret' });
  assert.equal(await v.follow(SUBMIT), 403);
  await v.check('login-failed');
  await v.logIn({ accessKey: name, secretKey: 'app-secret' });
  assert.equal(await v.visit('/accounts'), 403);
  await v.click('[action="/logout"] button');
  await v.logIn(cluster.operator);
  await v.navigate('/accounts');
  await v.click(`a[href="/account/delete?name=${name}"]`);
  await v.fill({ confirm: name });
  await v.check('account-delete');
  await v.click('button.danger');
  assert.equal(await v.count(`tr:has-text("${name}")`), 0);
}

export async function administratorSteps(v) {
  await quotas(v);
  await accounts(v);
}

/** Checks that a lead is offered only permitted pages, and that the other pages are denied. */
export async function restrictedSteps(v, team, otherTeam) {
  const paths = await v.page.locator('nav a').evaluateAll((links) => links.map((link) => link.pathname));
  for (const path of paths) {
    await v.navigate(path);
    assert.equal(await v.count(`:is(.alerts, .chips) a[href*="${otherTeam.prefix}"]`), 0, path);
  }
  await v.navigate('/quotas');
  await v.sees(ROWS, `${team.prefix}*`);
  assert.equal(await v.count('main :is(button, .button)'), 0);
  await v.check('quotas');

  for (const [step, path] of Object.entries({
    producers: '/producers',
    accounts: '/accounts',
    'other-topic': `/topic?name=${otherTeam.topics.plain}`,
    'other-messages': `/messages?topic=${otherTeam.topics.plain}`,
    'other-group': `/group?name=${otherTeam.groups.concurrent}`,
  })) {
    assert.equal(await v.visit(path), 403, path);
    await v.sees(FAILED, 'permission denied', '权限不足');
    await v.check(step);
  }
}
