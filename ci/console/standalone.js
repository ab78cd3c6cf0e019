// The part of the tour that visits `hotfire standalone`, whose console needs no login.
import { DONE, SUBMIT } from './visitor.js';

export async function standaloneSteps(v) {
  await v.page.goto(process.env.STANDALONE_CONSOLE);
  // The first page reloads itself in the browser's time zone.
  await v.page.waitForSelector('footer code:text-matches("^(America|Asia)/")');
  await v.page.waitForLoadState();
  await v.navigate('/');
  await v.check('overview');
  for (const page of ['messages', 'groups', 'producers', 'dead-letters', 'delayed', 'transactions', 'brokers', 'quotas', 'accounts']) {
    await v.navigate(`/${page}`);
    await v.check(page);
  }
  await v.sees('.empty', 'aclEnable=true');
  await v.navigate('/topics');
  await v.click('a[href="/topic/create"]');
  await v.fill({ name: v.tour });
  await v.click(SUBMIT);
  await v.sees(DONE, v.tour);
}
