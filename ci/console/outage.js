// The part of the tour in which a replica group changes its leader, and then brokers fail.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { copyFileSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { cluster, eventually, hotfire } from './cluster.js';

const { HOTFIRE, SCRATCH } = process.env;

/** Starts the unreplicated broker-b on the host of `node`, with that node's certificate and accounts. */
function startSecondBroker(node) {
  const cwd = `${SCRATCH}/broker-b`;
  mkdirSync(cwd);
  for (const file of ['ca.pem', 'node.pem', 'cluster.secret', 'plain_acl.yml']) copyFileSync(`${node.directory}/${file}`, `${cwd}/${file}`);
  const lines = readFileSync(`${node.directory}/broker.conf`, 'utf8').split('\n');
  const shared = lines.filter((line) => !/^(brokerName|enableDLeger|dLeger|tier|metrics|grpc)/.test(line));
  const own = ['brokerName=broker-b', 'listenPort=10921', 'grpcEnable=false', 'metricsExporterType=DISABLE'];
  writeFileSync(`${cwd}/broker.conf`, [...shared, ...own].join('\n'));
  const log = openSync(`${cwd}.log`, 'w');
  return spawn(HOTFIRE, ['broker', '-c', 'broker.conf'], { cwd, stdio: ['ignore', log, log] });
}

export async function outageSteps(v) {
  const [home] = cluster.nodes;
  const secondBroker = startSecondBroker(home);
  await v.visit(home.console);
  await v.logIn(cluster.operator);
  // Other parts of the tour leave stuck groups.
  const overviewWith = (kinds) => eventually(`the findings [${kinds}]`, async () => {
    const overview = await v.api('/overview');
    const found = overview.alerts.filter((alert) => alert.kind !== 'consumption').flatMap((alert) => alert.finding?.kind ?? []);
    return overview.brokers.length === 4 && String([...new Set(found)].sort()) === String(kinds) && overview;
  });
  await eventually('broker-b', async () => (await v.api('/brokers')).items.length === 4);
  await hotfire(['broker', 'join', 'broker-b', '--include-fifo', '--yes']);
  const { brokers } = await overviewWith([]);
  const memberOf = (node) => brokers.find((broker) => broker.address === node.broker).member;
  const successor = brokers.find((broker) => broker.role === 'follower').member;
  const victimNode = cluster.nodes.find((node) => node !== home && memberOf(node) !== successor);
  const victim = memberOf(victimNode);
  await v.navigate('/brokers');
  await v.click(`a[href$="member=${successor}"]`);
  await v.openDialog('[popovertarget=transfer]');
  await v.check('transfer');
  await v.click(`#transfer [value=${successor}]`);
  await v.sees('.notice.good', `${successor} is now the leader`, `${successor} 已成为`);
  await v.sees('h1', `broker-a ${successor}`);
  await overviewWith([]);

  for (const { pid } of [victimNode, secondBroker]) process.kill(pid, 'SIGKILL');
  await overviewWith(['broker-missing', 'namesrv-unreachable', 'replica-out-of-sync']);
  await v.navigate('/');
  await v.sees('.alerts', 'broker-b has no working leader', 'broker-b 没有可用的主节点');
  await v.sees('.alerts', `Replica ${victim} of broker-a`, `broker-a 的副本 ${victim}`);
  await v.sees('.tiles', '2 / 4');
  await v.sees('.tiles a[href="/dead-letters"]', '–');
  await v.check('overview-brokers-down');
  await v.navigate('/brokers');
  assert.deepEqual(await v.page.locator('.down a').allInnerTexts(), [`broker-a ${victim}`, 'broker-b']);
  await v.check('brokers-down');
  await v.click('.down a');
  await v.check('member-down');

  await v.navigate('/topics');
  await v.click('a[href="/topic/create"]');
  await v.fill({ name: 'during-outage' });
  assert.equal(await v.follow('main form button.primary'), 502);
  await v.sees('.notice.bad', 'updated broker-a, but failed to update broker-b', '已更新 broker-a，但未能更新 broker-b');
  await v.check('missed-broker');

  await v.click('[action="/logout"] button');
  await v.logIn(cluster.teams[0].lead);
  await v.sees('.alerts', 'broker-b has no working leader', 'broker-b 没有可用的主节点');
  await v.check('overview-of-a-lead');
}
