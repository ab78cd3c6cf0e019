// The part of the tour in which a replica group changes its leader, and then brokers fail.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { openSync } from 'node:fs';
import { eventually } from './seed.js';

const { HOTFIRE, HOTFIRE_TEST_SETTINGS, SCRATCH, XTASK } = process.env;
const MEMBERS = ['n0', 'n1', 'n2'];

/** Starts a name server, a console, the replica group broker-a and the single broker broker-b. */
function startCluster(tour) {
  const port = Number(execFileSync(XTASK, ['free-ports', '1']));
  const at = (offset) => `127.0.0.1:${port + offset}`;
  const processes = {};
  const start = (name, command, offset, ...args) => {
    const path = `${SCRATCH}/${tour}-${name}`;
    const log = openSync(`${path}.log`, 'w');
    if (command !== 'console') args.push('--data', path);
    const options = { env: { ...process.env, NAMESRV_ADDR: at(0) }, stdio: ['ignore', log, log] };
    processes[name] = spawn(HOTFIRE, [command, '--listen', at(offset), ...args], options);
  };
  const broker = (name, offset, ...settings) => start(name, 'broker', offset, ...HOTFIRE_TEST_SETTINGS.split(' '),
    ...['brokerIP1=127.0.0.1', 'grpcEnable=false', 'mappedFileSizeCommitLog=16777216', ...settings].map((it) => `--set=${it}`));
  start('namesrv', 'namesrv', 0, '--set=metricsExporterType=DISABLE');
  execFileSync(XTASK, ['await-port', port, processes.namesrv.pid]);
  start('console', 'console', 1);
  const peers = MEMBERS.map((member, index) => `${member}-${at(2 + index)}`).join(';');
  MEMBERS.forEach((member, index) => broker(member, 10 + 10 * index, 'brokerName=broker-a', 'enableDLegerCommitLog=true',
    `dLegerPeers=${peers}`, `dLegerSelfId=${member}`, `zoneName=zone-${index}`));
  broker('single', 40, 'brokerName=broker-b');
  return { url: `http://${at(1)}`, processes };
}

export async function outageSteps(v, { tour }) {
  const { url, processes } = startCluster(tour);
  const overviewWith = (kinds) => eventually(`the findings [${kinds}]`, async () => {
    const overview = await fetch(`${url}/api/v1/overview`).then((response) => response.json(), () => null);
    const found = overview?.alerts.flatMap((alert) => alert.finding?.kind ?? []);
    return overview?.brokers.length === 4 && String(found) === String(kinds) && overview;
  });
  const { brokers } = await overviewWith([]);
  const [successor, victim] = brokers.filter((it) => it.role === 'follower').map((it) => it.member);
  await v.page.goto(`${url}/brokers`);
  await v.click(`a[href$="member=${successor}"]`);
  await v.page.click('[popovertarget=transfer]');
  await v.check('transfer');
  await v.click(`#transfer [value=${successor}]`);
  await v.sees('.notice.good', `${successor} is now the leader`, `${successor} 已成为`);
  await v.sees('h1', `broker-a ${successor}`);
  await overviewWith([]);

  for (const name of [victim, 'single']) processes[name].kill('SIGKILL');
  await overviewWith(['broker-missing', 'replica-out-of-sync']);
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
  for (const server of Object.values(processes)) server.kill('SIGKILL');
}
