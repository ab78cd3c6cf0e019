// The part of the tour that reaches the console through a reverse proxy, below a path.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';

const SUBMIT = 'main form button.primary';

export async function proxySteps(v, { tour }) {
  const outside = [];
  const proxy = http.createServer((request, response) => {
    if (!request.url.startsWith('/mq/')) {
      outside.push(request.url);
      return response.writeHead(404).end();
    }
    // Like nginx's $host, this Host header has no port.
    const headers = { ...request.headers, host: '127.0.0.1', 'x-forwarded-prefix': '/mq' };
    const url = process.env.SECURED_CONSOLE + request.url.slice('/mq'.length);
    const forward = (inner) => inner.pipe(response.writeHead(inner.statusCode, inner.headers));
    request.pipe(http.request(url, { method: request.method, headers, agent: false }, forward));
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');

  const name = `proxied-${tour}`;
  await v.click('[action="/logout"] button');
  await v.page.goto(`http://127.0.0.1:${proxy.address().port}/mq/topic/create`);
  await v.fill({ account: 'the-operator', secret: 'operator-secret' });
  await v.click(SUBMIT);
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
  await v.check('behind-a-proxy');
  await v.click('[action="/mq/logout"] button');
  await v.sees('h1', 'Log in', '登录');
  assert.deepEqual(outside, []);
  proxy.close();
}
