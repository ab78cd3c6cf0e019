// The part of the tour that reaches the console through a reverse proxy, below a path.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { checkServerIdentity } from 'node:tls';
import { cluster } from './cluster.js';
import { SUBMIT } from './visitor.js';

export async function proxySteps(v) {
  const node = cluster.nodes[1];
  // By default, Node.js would compare the certificate with the forwarded Host header.
  const tls = { ca: readFileSync(cluster.caFile), checkServerIdentity: (_, certificate) => checkServerIdentity(node.host, certificate) };
  const outside = [];
  const proxy = http.createServer((request, response) => {
    if (!request.url.startsWith('/mq/')) {
      outside.push(request.url);
      return response.writeHead(404).end();
    }
    // Like nginx's $host, this Host header has no port.
    const headers = { ...request.headers, host: '127.0.0.1', 'x-forwarded-prefix': '/mq' };
    const url = node.console + request.url.slice('/mq'.length);
    const forward = (inner) => inner.pipe(response.writeHead(inner.statusCode, inner.headers));
    request.pipe(https.request(url, { ...tls, method: request.method, headers, agent: false }, forward));
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');

  const name = 'behind-a-proxy';
  await v.visit(`http://127.0.0.1:${proxy.address().port}/mq/topic/create`);
  await v.sees('#plaintext', 'unencrypted', '明文');
  await v.logIn(cluster.operator);
  await v.fill({ name });
  await v.click(SUBMIT);
  await v.click('#zone');
  await v.click('#zone');
  await v.sees('h1', name);
  await v.navigate('/mq/messages');
  const [suggestions] = await Promise.all([v.page.waitForResponse(/api\/v1\/topics/), v.fill({ topic: name })]);
  assert.equal((await suggestions.json()).items[0].name, name);
  await v.click(SUBMIT);
  await v.click('a[href^="/mq/messages/tail"]');
  assert.equal((await v.page.waitForResponse(/cursor=/)).status(), 200);
  await v.check('tail');
  await v.click('[action="/mq/logout"] button');
  await v.sees('h1', 'Log in', '登录');
  assert.deepEqual(outside, []);
  proxy.close();
}
