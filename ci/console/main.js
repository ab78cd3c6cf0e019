// Runs the tour of the console once for each combination of language, screen size and theme.
import { chromium } from 'playwright-core';
import { outageSteps } from './outage.js';
import { proxySteps } from './proxy.js';
import { seed } from './seed.js';
import { accountSteps, clusterSteps } from './tour.js';
import { Visitor } from './visitor.js';

const WIDE = { width: 1280, height: 860 };
const NARROW = { width: 390, height: 800 };
const TOURS = {
  'en-wide': { locale: 'en-US', timezoneId: 'America/Phoenix', viewport: WIDE },
  'zh-narrow': { locale: 'zh-CN', timezoneId: 'Asia/Shanghai', viewport: NARROW },
  'zh-wide': { locale: 'zh-CN', timezoneId: 'Asia/Shanghai', viewport: WIDE, colorScheme: 'dark' },
  'en-narrow': { locale: 'en-US', timezoneId: 'America/Phoenix', viewport: NARROW, colorScheme: 'dark' },
};
const UTC_OFFSETS = { 'America/Phoenix': '-07:00', 'Asia/Shanghai': '+08:00' };

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
let failed = false;
for (const name of process.env.TOURS?.split(' ') ?? ['en-wide', 'zh-narrow']) {
  const data = { ...await seed(name), utcOffset: UTC_OFFSETS[TOURS[name].timezoneId] };
  const visitor = await Visitor.open(browser, name, TOURS[name]);
  try {
    await clusterSteps(visitor, data);
    await accountSteps(visitor, data);
    await proxySteps(visitor, data);
    await outageSteps(visitor, data);
    console.log(`console: ${name}: ${visitor.checked} pages checked`);
  } catch (error) {
    failed = true;
    console.log(`FAILED: ${name} at ${visitor.page.url()}\n${error.stack}\n${await visitor.page.innerText('body')}`);
  }
  data.stop();
  await visitor.page.context().close();
  // A failed tour leaves pending messages, which would also fail the next tour.
  if (failed) break;
}
await browser.close();
process.exit(failed ? 1 : 0);
