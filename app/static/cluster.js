// Updates /cluster in place, so that the keyboard focus stays, and says so when the page is no longer current.

const PERIOD_MS = 1000, TIMEOUT_MS = 4000, STALE_S = 4;
const pause = document.querySelector("#pause");
// Date.now() keeps counting while a laptop sleeps.
let updatedAt = Date.now(), isPaused = false;

async function update() {
  const response = await fetch(location.pathname, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (isPaused || !response.ok || !page.querySelector("[data-part]")) return;
  for (const part of page.querySelectorAll("[data-part]")) {
    const shown = document.getElementById(part.id);
    // Another application pod may have answered, which has not heard from the agents yet.
    if ("unknown" in part.dataset) shown.classList.add("late");
    else if (!shown.isEqualNode(part)) shown.replaceWith(part);
  }
  updatedAt = Date.now();
}

function showAge() {
  const seconds = Math.round((Date.now() - updatedAt) / 1000), isStale = isPaused || seconds >= STALE_S;
  document.querySelector("main").classList.toggle("stale", isStale);
  if (!isStale) return;
  const state = document.querySelector("#state");
  state.dataset.state = "unknown";
  state.textContent = isPaused ? `Paused. Not updated for ${seconds} s.` : `Not updated for ${seconds} s. Trying again.`;
}

pause.hidden = false;
pause.addEventListener("click", () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Resume" : "Pause";
  showAge();
});
setInterval(showAge, PERIOD_MS);
for (;;) {
  await new Promise((resolve) => setTimeout(resolve, PERIOD_MS));
  // showAge() reports a failed request.
  if (!isPaused && !document.hidden) await update().catch(() => {});
  showAge();
}
