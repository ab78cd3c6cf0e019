// Navigation: stepping through events, searching, and following a message through the run.
function goTo(event, quiet) {
  if (event < 0 || event >= N) return;
  S.event = event; S.time = T[event];
  reveal(S.time);
  if (!quiet) showPanel();
}
function goToTime(time) {
  S.time = clamp(time, 0, END);
  S.event = above(N, (at) => T[at], S.time) - 1;
  reveal(S.time);
  showPanel();
}
// Moves the cursor by `by` visible events.
function step(by) {
  if (!shown.length) return;
  let at = above(shown.length, (index) => shown[index], S.event) - 1;
  const exact = at >= 0 && shown[at] === S.event;
  if (by < 0 && !exact) by += 1;
  goTo(shown[clamp(at + by, 0, shown.length - 1)]);
}
function setLane(lane) {
  S.lane = clamp(lane, -1, R.lanes.length - 1);
  S.focus = false;
  refilter(); showPanel(); redraw();
}

function search(words) {
  S.terms = words.toLowerCase().split(/\s+/).filter(Boolean);
  S.hits = [];
  for (let event = 0; S.terms.length && event < N; event++) if (matches(event)) S.hits.push(event);
  S.hitSet = new Set(S.hits);
  S.hit = -1;
  showHits(); showList(); redraw();
}
function matches(event) {
  const row = R.events[event];
  const words = (laneName(row[LANE]) + " " + kindOf(event) + " " + row[TEXT]).toLowerCase();
  const ids = row[ABOUT].map((subject) => R.subjects[subject].toLowerCase());
  return S.terms.every((term) => words.includes(term) || ids.some((id) => id.includes(term)));
}
function nextHit(by) {
  const count = S.hits.length;
  if (!count) return;
  if (S.hit < 0) {
    const behind = above(count, (at) => S.hits[at], S.event - (by > 0 ? 1 : 0));
    S.hit = by > 0 ? behind % count : (behind - 1 + count) % count;
  } else S.hit = (S.hit + by + count) % count;
  showHits();
  if (S.focus && !isInFocus(S.hits[S.hit])) setFocus(false);
  goTo(S.hits[S.hit]);
}

function follow(subjects) {
  S.follow = new Set(subjects);
  if (!subjects.length) S.focus = false;
  refilter(); showPanel(); redraw();
}
// Follows `subjects`, or stops following them if they are already followed.
function toggleFollow(subjects) {
  const same = subjects.length === S.follow.size && subjects.every((one) => S.follow.has(one));
  follow(same ? [] : subjects);
}
function setFocus(on) {
  S.focus = on && S.follow.size > 0;
  refilter(); showPanel(); redraw();
}
let violation = -1;
function nextViolation(by) {
  const count = R.violations.length;
  if (!count) return;
  violation = (violation + by + count) % count;
  const found = R.violations[violation];
  S.follow = new Set(found.about);
  S.focus = found.about.length > 0;
  evidence = new Set(found.events);
  refilter(); showViolation();
  const before = shown.filter((event) => T[event] <= found.at);
  if (!before.length) { goToTime(found.at); return; }
  const affected = before.filter((event) => isAffected(event) && classOf(event) !== "violation");
  goTo(found.events[0] ?? affected.at(-1) ?? before.at(-1));
  if (!S.focus || !affected.length) return;
  // The final checks report a violation long after its cause, so the view ends at the next fault.
  const last = before.find((event) => event > affected.at(-1) && kindOf(event) === "ledger") ?? affected.at(-1);
  setWarp(true);
  const from = placeOf(T[affected[0]]), to = placeOf(T[last]);
  const margin = Math.max((to - from) / 4, FREE);
  look(from - margin, to + margin);
  // Drawing determines the height of the lanes.
  draw();
  scroll.scrollTop = AXIS + (LANES[S.event] + 1) * laneHeight - high;
}
