// A browser tab that checks every page it visits for script errors, covered content, denials, overflow and untranslated text.
import assert from 'node:assert/strict';

export const SUBMIT = 'main form button.primary';
export const DONE = '.notice.good';
export const FAILED = '.notice.bad';
export const ROWS = 'main tbody tr';

/** The wording of a denial, from a broker or from the console. */
const DENIAL = /.*(\[ACL\]|permission denied|lacks the permission|can grant it|权限不足).*/i;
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
    if (button.getBoundingClientRect().right > root.clientWidth) defects.push(`the button "${button.innerText}" is out of view`);
  }
  if (root.lang !== 'zh-CN') return defects;
  const strings = [...document.querySelectorAll('[placeholder], [aria-label]')]
    .flatMap((element) => [element.getAttribute('placeholder'), element.getAttribute('aria-label')]);
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const isData = walker.currentNode.parentElement.closest('code, pre, textarea, noscript, .name, .clipped, .notice.bad, .original [lang=en]');
    if (!isData) strings.push(walker.currentNode.data);
  }
  // Test data contains hyphens or underscores, resources contain a colon, and identifiers contain several capital letters.
  const words = strings.join(' ').match(/[A-Za-z][\w-]*(:\w+)?/g) ?? [];
  const english = words.filter((word) => /^[A-Za-z][a-z]{2,}$/.test(word) && !allowed.includes(word));
  return [...defects, ...[...new Set(english)].map((word) => `"${word}" is not translated`)];
}

/** Runs in the browser, and describes each element that covers the content. */
function findCovers() {
  const visible = (selector) => [...document.querySelectorAll(selector)].filter((element) => element.checkVisibility());
  const covers = new Set(visible('[popover], dialog, [role=dialog]'));
  for (const element of visible('main :is(h1, h2, p, dd, td, pre, a, button, input)')) {
    const [{ x, y, width, height }] = element.getClientRects();
    const top = document.elementFromPoint(x + width / 2, y + height / 2);
    if (top && !element.contains(top) && !top.contains(element)) covers.add(top);
  }
  return [...covers].map((cover) => `${cover.cloneNode().outerHTML} covers the content`);
}

export class Visitor {
  loaded = 0;
  defects = new Set();

  static async open(browser, tour, part, options) {
    const visitor = new Visitor();
    // Chromium has no option that adds the cluster's CA.
    const page = await (await browser.newContext({ ...options, ignoreHTTPSErrors: true })).newPage();
    Object.assign(visitor, { tour, part, page, isChinese: options.locale.startsWith('zh') });
    page.on('pageerror', (error) => visitor.report(error.message));
    page.on('console', (message) => {
      // The tour provokes error responses on purpose.
      if (message.type() === 'error' && !/status of (4|502)/.test(message.text())) visitor.report(message.text());
    });
    return visitor;
  }

  /** Records defects. They fail the tour only at its end, so that one run finds all of them. */
  report(...defects) {
    for (const defect of defects) {
      if (!this.defects.has(defect)) console.log(`FAILED: ${this.tour}: ${this.part} at ${this.page.url()}: ${defect}`);
      this.defects.add(defect);
    }
  }

  /** Calls the JSON API in the visitor's session. Sends a POST request if `data` is given. */
  async tryApi(path, data) {
    const url = new URL(`/api/v1${path}`, this.page.url()).href;
    return (await this.page.request.fetch(url, { method: data ? 'POST' : 'GET', data })).json();
  }

  /** Calls the JSON API, and requires success. */
  async api(path, data) {
    const result = await this.tryApi(path, data);
    assert.ok(!result.error, `${path}: ${result.error}`);
    return result;
  }

  /** Checks a page that has just loaded, and returns its HTTP status. */
  async checkLoad(response) {
    this.loaded += 1;
    this.report(...await this.page.evaluate(findCovers));
    const denial = DENIAL.exec(await this.page.innerText('main'));
    if (denial && response.status() !== 403) this.report(`a permitted page shows a denial: ${denial[0]}`);
    return response.status();
  }

  /** Opens a URL or a path, and returns the page's HTTP status. */
  async visit(url) {
    return this.checkLoad(await this.page.goto(new URL(url, this.page.url()).href));
  }

  /** Clicks an element and waits for the next page. Returns that page's HTTP status. */
  async follow(selector) {
    const [response] = await Promise.all([this.page.waitForNavigation(), this.page.locator(selector).first().click()]);
    return this.checkLoad(response);
  }

  async logIn({ accessKey, secretKey }) {
    await this.fill({ account: accessKey, secret: secretKey });
    await this.click(SUBMIT);
  }

  /** Opens a dialog, after checking that both Escape and its Close button close it. */
  async openDialog(selector = '[popovertarget]') {
    const opener = this.page.locator(selector).first();
    const closers = [() => this.page.keyboard.press('Escape'), () => this.page.click('[popovertargetaction=hide]:visible')];
    for (const close of closers) {
      await opener.click();
      assert.equal(await this.count('.dialog:visible'), 1);
      await close();
      assert.equal(await this.count('.dialog:visible'), 0);
    }
    await opener.click();
  }

  /** Follows a link or submits a form, and requires success. */
  async click(selector) {
    assert.equal(await this.follow(selector), 200, selector);
  }

  async navigate(path) {
    await this.click(`nav a[href="${path}"]`);
  }

  /** Looks up a message ID or a key from the current page, with the keyboard alone. */
  async lookUp(term) {
    await this.page.keyboard.type(`/${term}`);
    const [response] = await Promise.all([this.page.waitForNavigation(), this.page.keyboard.press('Enter')]);
    assert.equal(await this.checkLoad(response), 200, term);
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
    if (!text.includes(expected)) this.report(`${selector} lacks "${expected}": ${text}`);
  }

  /** Checks the current page, and saves a screenshot if requested. */
  async check(step) {
    if (process.env.SCREENSHOTS) {
      await this.page.screenshot({ path: `${process.env.SCREENSHOTS}/${this.tour}/${this.part}-${step}.png`, fullPage: true });
    }
    this.report(...await this.page.evaluate(inspect, [...UNTRANSLATED, ...KEYWORDS]));
  }
}
