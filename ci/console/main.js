// Runs the tour of the console in one combination of language, screen size and theme.
import { chromium } from 'playwright-core';
import { administratorSteps, restrictedSteps } from './administration.js';
import { cluster } from './cluster.js';
import { outageSteps } from './outage.js';
import { proxySteps } from './proxy.js';
import { standaloneSteps } from './standalone.js';
import { teamSteps } from './tour.js';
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

const tour = process.argv[2];
const utcOffset = UTC_OFFSETS[TOURS[tour].timezoneId];
const [team, otherTeam] = cluster.teams;
const PARTS = {
  standalone: standaloneSteps,
  // The operator works on another team's resources, which the lead's pages must then cope with.
  async operator(visitor) {
    await teamSteps(visitor, cluster.operator, otherTeam, utcOffset);
    await administratorSteps(visitor);
  },
  async lead(visitor) {
    await teamSteps(visitor, team.lead, team, utcOffset);
    await restrictedSteps(visitor, team, otherTeam);
  },
  proxy: proxySteps,
  outage: outageSteps,
};

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
let failed = false;
for (const part of process.env.PARTS?.split(' ') ?? Object.keys(PARTS)) {
  const visitor = await Visitor.open(browser, tour, part, TOURS[tour]);
  try {
    await PARTS[part](visitor);
    console.log(`console: ${tour}: ${part}: ${visitor.loaded} pages checked`);
  } catch (error) {
    visitor.report(`${error.stack}\n${await visitor.page.innerText('main')}`);
  }
  failed ||= visitor.defects.size > 0;
  await visitor.page.context().close();
}
await browser.close();
process.exit(failed ? 1 : 0);
