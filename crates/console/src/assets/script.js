// The time zone, keyboard shortcuts, the topic picker, the live tail and automatic refresh.
// All pages and actions also work without JavaScript.
'use strict';

const REFRESH_MS = 10000;
const TAIL_MS = 1000;
const TAIL_ROWS_MAX = 500;
// A reverse proxy can publish the console below a path.
const API = new URL('api/v1', document.currentScript.src);

// Report the browser's time zone, and reload the page if it was rendered in another zone. The reload
// requires that the cookie was stored, so it cannot loop. It skips forms, whose reload would resubmit them.
{
  const zone = `hotfire-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}|${-new Date().getTimezoneOffset()}`;
  const isStored = () => document.cookie.split('; ').includes(zone);
  if (!isStored()) {
    document.cookie = `${zone}; Path=/; Max-Age=31536000; SameSite=Lax`;
    const isUtc = /=(Etc\/)?UTC\|/.test(zone);
    if (isStored() && !isUtc && document.querySelector('.framed') && !document.querySelector('.notice.bad')) location.reload();
  }
}

// Only the browser knows whether its own connection is encrypted.
if (location.protocol === 'https:') document.getElementById('plaintext')?.remove();

let afterG = false;
document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches('input, select, textarea')) return;
  const wasAfterG = afterG;
  afterG = false;
  if (wasAfterG) {
    document.querySelector(`nav a[data-key="${CSS.escape(event.key)}"]`)?.click();
  } else if (event.key === 'g') {
    afterG = true;
  } else if (event.key === '/') {
    const field = document.getElementById('lookup');
    if (!field) return;
    event.preventDefault();
    field.focus();
    field.select();
  }
});

document.addEventListener('click', (event) => {
  if (!event.target.matches('[data-back]') || history.length < 2) return;
  event.preventDefault();
  history.back();
});

document.addEventListener('change', ({ target }) => {
  if (target.matches('[data-submit]')) target.form.requestSubmit();
  if (!target.dataset.all) return;
  for (const box of target.form.querySelectorAll(`input[name="${CSS.escape(target.dataset.all)}"]`)) {
    box.checked = target.checked;
  }
});

// Fills the topic picker with the topics that contain the typed text.
async function suggestTopics(input) {
  const typed = input.value;
  const kind = typed.startsWith('%') ? 'all' : 'normal';
  const response = await fetch(`${API}/topics?${new URLSearchParams({ q: typed, kind, limit: 30 })}`).catch(() => null);
  if (!response?.ok) return;
  const { items } = await response.json();
  if (input.value === typed) input.list.replaceChildren(...items.map(({ name }) => new Option('', name)));
}

let suggestTimer;
document.addEventListener('input', ({ target }) => {
  if (target.list?.id === 'topics') {
    // The selected queue belongs to the previous topic.
    target.form.elements.queue.value = '';
    clearTimeout(suggestTimer);
    suggestTimer = setTimeout(() => suggestTopics(target), 150);
  } else if (target.matches('[data-filter]')) {
    const wanted = target.value.trim().toLowerCase();
    for (const row of target.closest('details').querySelectorAll('tr')) {
      row.hidden = !row.textContent.toLowerCase().includes(wanted);
    }
  }
});

// On a narrow screen, the navigation scrolls horizontally.
{
  const current = document.querySelector('nav [aria-current]');
  if (current) current.parentElement.scrollLeft = current.offsetLeft - 80;
}

// Fetches a page of the console. If the console is unreachable, shows a warning and returns null.
async function fetchPage(url) {
  const main = document.querySelector('main');
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(8000) });
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    if (response.status >= 500 && !page.querySelector('.framed, .bare')) throw new Error('the proxy cannot reach the console');
    main.querySelector('.stale')?.remove();
    return page;
  } catch {
    if (!main.querySelector('.stale')) {
      const note = document.createElement('p');
      note.className = 'notice bad stale';
      note.textContent = main.dataset.stale;
      main.prepend(note);
    }
    return null;
  }
}

// A refresh would discard the user's text selection or keyboard focus.
const isInUse = (main) => getSelection().type === 'Range'
  || (main.contains(document.activeElement) && document.activeElement !== main);

setInterval(async () => {
  const main = document.querySelector('main[data-live]');
  if (!main || document.hidden || isInUse(main)) return;
  const page = await fetchPage(location.href);
  if (!page || isInUse(main)) return;
  const fresh = page.querySelector('main[data-live]');
  if (!fresh) return location.reload();
  const scrolled = [...main.querySelectorAll('.scroll')].map((table) => table.scrollLeft);
  main.replaceChildren(...fresh.childNodes);
  main.querySelectorAll('.scroll').forEach((table, index) => { table.scrollLeft = scrolled[index] ?? 0; });
}, REFRESH_MS);

// Polls for new messages and adds them to the top of the live tail.
async function followTail(tail) {
  const rows = tail.querySelector('tbody');
  for (;;) {
    await new Promise((resolve) => { setTimeout(resolve, TAIL_MS); });
    if (document.hidden || document.getElementById('pause').checked) continue;
    const page = await fetchPage(tail.dataset.next);
    if (!page) continue;
    const fresh = page.getElementById('tail');
    if (!fresh) return location.reload();
    tail.dataset.next = fresh.dataset.next;
    document.getElementById('tail-warnings').replaceWith(page.getElementById('tail-warnings'));
    rows.prepend(...fresh.querySelectorAll('tbody tr'));
    while (rows.children.length > TAIL_ROWS_MAX) rows.lastElementChild.remove();
  }
}
if (document.getElementById('tail')) followTail(document.getElementById('tail'));
