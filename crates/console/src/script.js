// Keyboard shortcuts, the select-all checkbox and automatic refresh. All other features work without JavaScript.
'use strict';

const isTyping = (target) => target.matches('input, select, textarea');
let afterG = false;

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event.target)) return;
  const wasAfterG = afterG;
  afterG = false;
  if (wasAfterG) {
    const link = document.querySelector(`nav a[data-key="${CSS.escape(event.key)}"]`);
    if (link) link.click();
  } else if (event.key === 'g') {
    afterG = true;
  } else if (event.key === '/') {
    const field = document.querySelector('[role="search"] input:not([type="hidden"])');
    if (!field) return;
    event.preventDefault();
    field.select();
  }
});

document.addEventListener('change', (event) => {
  const name = event.target.dataset.all;
  if (!name) return;
  for (const box of event.target.form.querySelectorAll(`input[name="${CSS.escape(name)}"]`)) {
    box.checked = event.target.checked;
  }
});

// A refresh would discard the user's text selection or keyboard focus.
const isInUse = (main) => getSelection().type === 'Range'
  || (main.contains(document.activeElement) && document.activeElement !== main);

// Refresh the page while it is visible. If the console is unreachable, keep the content and show a warning.
setInterval(async () => {
  const main = document.querySelector('main[data-live]');
  if (!main || document.hidden || isInUse(main)) return;
  try {
    const response = await fetch(location.pathname, { signal: AbortSignal.timeout(8000) });
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const fresh = response.ok && page.querySelector('main[data-live]');
    if (fresh) main.replaceChildren(...fresh.childNodes);
    else location.reload();
  } catch {
    if (!main.querySelector('.stale')) {
      const note = document.createElement('p');
      note.className = 'trouble stale';
      note.textContent = 'The console is not responding. The data on this page may be out of date.';
      main.prepend(note);
    }
  }
}, 10000);
