// Keyboard shortcuts and their help dialog.
const KEYS = [
  [["ArrowRight"], "\u2192", "Go to the next event (Shift: ten events)",
    (key) => step(key.shiftKey ? 10 : 1)],
  [["ArrowLeft"], "\u2190", "Go to the previous event (Shift: ten events)",
    (key) => step(key.shiftKey ? -10 : -1)],
  [["ArrowDown"], "\u2193", "Show only the next process's events", () => setLane(S.lane + 1)],
  [["ArrowUp"], "\u2191", "Show only the previous process's events, or all at the top",
    () => setLane(S.lane - 1)],
  [["+", "="], "+", "Zoom in around the cursor", () => zoom(0.5)],
  [["-", "_"], "\u2212", "Zoom out", () => zoom(2)],
  [["0"], "0", "Show the whole run", () => fit()],
  [["Home"], "Home", "Go to the first event", () => goTo(shown.length ? shown[0] : 0)],
  [["End"], "End", "Go to the last event", () => goTo(shown.length ? shown[shown.length - 1] : N - 1)],
  [["/"], "/", "Search events, for example by message, node or code",
    () => { $("search").focus(); $("search").select(); }],
  [["n"], "n", "Go to the next search result", () => nextHit(1)],
  [["p", "N"], "p", "Go to the previous search result", () => nextHit(-1)],
  [["f"], "f", "Start or stop following this event's messages",
    () => { if (S.event >= 0) toggleFollow(R.events[S.event][ABOUT]); }],
  [["o"], "o", "List only the followed events, or all events", () => setFocus(!S.focus)],
  [["v"], "v", "Go to the next violation and follow its message, file or node", () => nextViolation(1)],
  [["w"], "w", "Toggle compression of idle time", () => setWarp(!S.warp)],
  [["t"], "t", "Toggle the light or dark theme", () => setTheme(!S.dark)],
  [["Escape"], "Esc", "Clear the search, followed messages and process filter", () => reset()],
  [["?"], "?", "Show this help", () => toggleHelp()],
];

function onKey(key) {
  if (key.ctrlKey || key.metaKey || key.altKey) return;
  if ($("help").open && key.key !== "Escape") {
    if (key.key === "?") { toggleHelp(); key.preventDefault(); }
    return;
  }
  if (key.target === $("search")) {
    if (key.key === "Enter") { nextHit(key.shiftKey ? -1 : 1); key.preventDefault(); }
    if (key.key === "Escape") { $("search").blur(); scroll.focus(); key.preventDefault(); }
    return;
  }
  if (key.target.type === "checkbox" && key.key.startsWith("Arrow")) return;
  const found = KEYS.find(([names]) => names.includes(key.key));
  if (!found || $("help").open) return;
  found[3](key);
  key.preventDefault();
}
function reset() {
  $("search").value = "";
  S.follow = new Set(); S.lane = -1; S.focus = false;
  refilter(); search(""); showPanel(); redraw();
}
function toggleHelp() {
  const help = $("help");
  if (help.open) { help.close(); return; }
  if (!help.childElementCount) {
    const keys = element("dl");
    for (const [, name, words] of KEYS) {
      keys.append(element("dt", "", name), element("dd", "", words));
    }
    help.append(element("h2", "", "Keyboard shortcuts"), keys, element("p", "",
      "Mouse: scroll to zoom, drag to pan, click to set the cursor. Press Escape to close."));
  }
  help.showModal();
}
function setTheme(dark) {
  S.dark = dark;
  document.documentElement.dataset.theme = dark ? "dark" : "light";
  readColours(); redraw();
}
