// A browser tab that checks every page it visits for script errors, overflow and untranslated text.
import assert from 'node:assert/strict';

/** The Latin-script words that may appear in the Chinese interface, apart from acronyms. */
const UNTRANSLATED = ['hotfire', 'Broker', 'English', 'Key', 'Tag', 'broker'];
/** The values that users type into forms, which are the same in every language. */
const KEYWORDS = ['true', 'default'];

/** Runs in the browser, and returns the page's defects. */
function inspect(allowed) {
  const defects = [];
  const root = document.documentElement;
  if (document.title === 'broken') defects.push('a script from user data was executed');
  if (root.scrollWidth > root.clientWidth) defects.push(`the page is ${root.scrollWidth} px wide`);
  for (const button of document.querySelectorAll('button, .button:not(.name)')) {
    if (button.offsetHeight > 40) defects.push(`the button "${button.innerText}" wraps`);
  }
  if (root.lang !== 'zh-CN') return defects;
  const strings = [...document.querySelectorAll('[placeholder], [aria-label]')]
    .flatMap((element) => [element.getAttribute('placeholder'), element.getAttribute('aria-label')]);
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const isData = walker.currentNode.parentElement.closest('code, pre, textarea, noscript, .name, .clipped, .notice.bad, small[lang=en]');
    if (!isData) strings.push(walker.currentNode.data);
  }
  // Test data contains hyphens, resources contain a colon, and identifiers contain several capital letters.
  const words = strings.join(' ').match(/[A-Za-z][\w-]*(:\w+)?/g) ?? [];
  const english = words.filter((word) => /^[A-Za-z][a-z]{2,}$/.test(word) && !allowed.includes(word));
  return [...defects, ...[...new Set(english)].map((word) => `"${word}" is not translated`)];
}

export class Visitor {
  checked = 0;
  errors = [];

  static async open(browser, name, options) {
    const visitor = new Visitor();
    const page = await (await browser.newContext(options)).newPage();
    Object.assign(visitor, { name, page, isChinese: options.locale.startsWith('zh') });
    page.on('pageerror', (error) => visitor.errors.push(error.message));
    page.on('console', (message) => {
      // The tour provokes error responses on purpose.
      if (message.type() === 'error' && !/status of (4|502)/.test(message.text())) visitor.errors.push(message.text());
    });
    return visitor;
  }

  /** Clicks an element and waits for the next page. Returns that page's HTTP status. */
  async follow(selector) {
    const [response] = await Promise.all([this.page.waitForNavigation(), this.page.locator(selector).first().click()]);
    return response.status();
  }

  /** Follows a link or submits a form, and requires success. */
  async click(selector) {
    assert.equal(await this.follow(selector), 200, selector);
  }

  async navigate(path) {
    await this.click(`nav a[href="${path}"]`);
  }

  async fill(fields) {
    for (const [name, value] of Object.entries(fields)) await this.page.fill(`main [name="${name}"]:visible`, value);
  }

  async count(selector) {
    return this.page.locator(selector).count();
  }

  /** Requires that the element contains the text for the visitor's language. */
  async sees(selector, english, chinese = english) {
    const text = (await this.page.locator(selector).allInnerTexts()).join('\n');
    const expected = this.isChinese ? chinese : english;
    assert.ok(text.includes(expected), `${selector} lacks "${expected}"`);
  }

  /** Checks the current page, and saves a screenshot if requested. */
  async check(step) {
    this.checked += 1;
    if (process.env.SCREENSHOTS) {
      const path = `${process.env.SCREENSHOTS}/${this.name}/${String(this.checked).padStart(2, '0')}-${step}.png`;
      await this.page.screenshot({ path, fullPage: true });
    }
    assert.deepEqual([...this.errors, ...await this.page.evaluate(inspect, [...UNTRANSLATED, ...KEYWORDS])], [], step);
  }
}
